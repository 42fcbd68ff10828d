//! The search for principals, among those that the reports have counted.

use std::collections::BTreeMap;

use askama::Template;
use keyward_api::reports::{Denials, PeriodQuery};
use keyward_api::routes::reports::REPORT_DENIED;
use keyward_model::OrderBy as _;

use crate::context::Context;
use crate::pages::reports::{SEARCHED_ROWS_MAX, explain_link, principal_link};
use crate::reply::{Outcome, Reply};
use crate::view::{Count, Link, Time};

/// Principals that a search shows.
const PRINCIPALS_MAX: usize = 10;
/// Denials that it shows of each.
const DENIALS_SHOWN: usize = 3;

#[derive(Template)]
#[template(path = "browse/principals.html")]
struct Results<'a> {
    query: &'a str,
    principals: Vec<Principal<'a>>,
    /// More principals may match.
    is_partial: bool,
}

#[derive(Default)]
struct Principal<'a> {
    name: &'a str,
    reads: u64,
    denials: u64,
    /// The latest first.
    denied: Vec<&'a Denials>,
}

pub(super) async fn results(context: &Context) -> Outcome {
    let query = context.param("q");
    let filters = PeriodQuery { limit: Some(SEARCHED_ROWS_MAX), ..PeriodQuery::default() };
    let denied = context.call(REPORT_DENIED.with(&filters.clone().denied(false))).await?;
    let reads = context.call(filters.reads_by_principal(Some(query.to_owned()))).await?;
    let wanted = query.to_lowercase();

    let mut by_name = BTreeMap::<&str, Principal<'_>>::new();
    for row in &reads.rows {
        by_name.entry(&row.principal).or_default().reads = row.reads;
    }

    for row in denied.rows.iter().filter(|row| row.principal.to_lowercase().contains(&wanted)) {
        let principal = by_name.entry(&row.principal).or_default();
        principal.denials += row.denials;
        principal.denied.push(row);
    }

    let mut principals: Vec<_> = by_name.into_iter().map(|(name, counts)| Principal { name, ..counts }).collect();
    let is_partial = principals.len() > PRINCIPALS_MAX || denied.next.is_some() || reads.next.is_some();
    principals.order_by_key(|principal| std::cmp::Reverse(principal.denials));
    principals.truncate(PRINCIPALS_MAX);

    for principal in &mut principals {
        principal.denied.order_by(|a, b| b.last_denied.cmp(&a.last_denied));
        principal.denied.truncate(DENIALS_SHOWN);
    }

    Reply::fragment(&Results { query, principals, is_partial })
}

impl Principal<'_> {
    fn counts(&self) -> [(&'static str, Count, Link); 2] {
        [
            ("Reads", Count(self.reads), principal_link("exposure", self.name).with("since", "30d")),
            ("Denials", Count(self.denials), principal_link("denied", self.name)),
        ]
    }

    fn latest(&self) -> Vec<(&str, &str, Time, Link)> {
        let rows = self.denied.iter().map(|row| {
            let target = row.secret.as_deref().or(row.route.as_deref()).unwrap_or_default();
            (row.action.as_str(), target, Time::relative(&row.last_denied), explain_link(row))
        });
        rows.collect()
    }
}
