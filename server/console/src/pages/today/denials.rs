//! Principals that are denied much more often than in the week before.

use std::collections::BTreeMap;

use keyward_api::reports::{Denials, DeniedQuery, Report};
use keyward_api::routes::reports::REPORT_DENIED;
use keyward_model::{OrderBy as _, Timestamp};

use super::{Item, Part, Remark};
use crate::call::Failure;
use crate::context::Context;
use crate::view::{Count, Link, Time, person};

/// A spike has at least this many denials.
const SPIKE_DENIALS_MIN: u64 = 10;
/// A spike has more than this multiple of the earlier rate.
const SPIKE_FACTOR: f64 = 3.0;
/// Rows of a report that are compared.
const ROWS_MAX: usize = 10_000;
const DAY_S: i64 = 86_400;

/// The lengths of the two periods, in days.
#[derive(Clone, Copy)]
struct Days {
    recent: f64,
    /// Less than seven if the counts began later.
    earlier: f64,
}

struct Spike<'a> {
    /// The principal's most frequent denial.
    top: &'a Denials,
    recent: u64,
    earlier: u64,
}

pub(super) async fn part(context: &Context) -> Result<Part, Failure> {
    // Denials are counted by UTC day. The recent period includes yesterday, so that it is never short.
    let now = context.now().seconds();
    let yesterday = now - now.rem_euclid(DAY_S) - DAY_S;
    let Report { rows: recent, summary, .. } = report(context, yesterday).await?;
    let mut part = Part::new("Denial spikes", Link::to("reports").with("report", "denied").with("since", "1d"));
    let total: u64 = recent.iter().map(|row| row.denials).sum();
    if total >= SPIKE_DENIALS_MIN {
        let both = report(context, yesterday - 7 * DAY_S).await?.rows;
        let counted = summary.counted_since.as_deref().and_then(Timestamp::parse_rfc3339);
        let earlier_s = counted.map_or(0, |counted| yesterday - counted.seconds()).clamp(0, 7 * DAY_S);
        let days = Days { recent: (now - yesterday) as f64 / DAY_S as f64, earlier: earlier_s as f64 / DAY_S as f64 };
        part.items = spikes(&recent, &both, days).iter().map(|spike| item(spike, days)).collect();
    }

    if summary.incomplete {
        part.remarks.push(Remark::Unsure(format!("Denials may be missing: {}", summary.gaps.join("; "))));
    } else if summary.total > recent.len() as u64 {
        part.remarks.push(Remark::Unsure("Only the most frequent denials were compared.".into()));
    }

    Ok(part.if_quiet(Remark::Well("No spike among the denials that you may see.".into())))
}

async fn report(context: &Context, since_s: i64) -> Result<Report<Denials>, Failure> {
    let since = Timestamp(0).plus_seconds(since_s).rfc3339();
    let query = DeniedQuery { since: Some(since), limit: Some(ROWS_MAX), ..DeniedQuery::default() };
    context.call(REPORT_DENIED.with(&query)).await
}

/// Compares by principal; the largest spike comes first. `both` covers the recent and the earlier period.
fn spikes<'a>(recent: &'a [Denials], both: &[Denials], days: Days) -> Vec<Spike<'a>> {
    let mut totals: BTreeMap<&str, u64> = BTreeMap::new();
    for row in both {
        *totals.entry(&row.principal).or_default() += row.denials;
    }

    let mut principals: BTreeMap<&str, Spike<'a>> = BTreeMap::new();
    for row in recent {
        let spike = principals.entry(&row.principal).or_insert(Spike { top: row, recent: 0, earlier: 0 });
        spike.recent += row.denials;
        spike.earlier = totals.get(row.principal.as_str()).map_or(0, |total| total.saturating_sub(spike.recent));
    }

    let is_spike = |spike: &Spike<'_>| {
        let expected = spike.earlier as f64 / days.earlier.max(1.0) * days.recent;
        spike.recent >= SPIKE_DENIALS_MIN && spike.recent as f64 > SPIKE_FACTOR * expected
    };
    let mut spikes: Vec<_> = principals.into_values().filter(is_spike).collect();
    spikes.order_by_key(|spike| std::cmp::Reverse(spike.recent));
    spikes
}

fn item(spike: &Spike<'_>, days: Days) -> Item {
    let Denials { principal, secret, route, action, last_denied, .. } = spike.top;
    let before = match spike.earlier {
        0 if days.earlier < 1.0 => "no earlier counts".to_owned(),
        earlier => format!("{} in the week before", Count(earlier)),
    };

    let target = secret.as_deref().or(route.as_deref()).unwrap_or_default();
    let action_link = match secret {
        Some(path) => {
            ("See why", Link::to("explain").with("principal", principal).with("path", path).with("action", action))
        }
        None => ("Open", Link::to("audit").with("denied", true).with("since", "2d")),
    };

    Item {
        badge: ("warn", "denied"),
        title: person(principal),
        detail: format!("{} denials since yesterday, {before}. Most often: {action} {target}", Count(spike.recent)),
        time: Some(("last", Time::relative(last_denied))),
        action: action_link,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(principal: &str, denials: u64) -> Denials {
        let (action, reason, last_denied) = Default::default();
        Denials { principal: principal.into(), secret: None, route: None, action, reason, denials, last_denied }
    }

    #[test]
    fn a_spike_is_frequent_and_far_above_the_principals_earlier_rate() {
        let recent = [row("steady", 100), row("risen", 61), row("split", 6), row("split", 6), row("rare", 9)];
        let both = [row("steady", 450), row("risen", 131), row("split", 12), row("rare", 9)];
        let found = |earlier| {
            let spikes = spikes(&recent, &both, Days { recent: 2.0, earlier });
            spikes.iter().map(|spike| (spike.top.principal.clone(), spike.recent, spike.earlier)).collect::<Vec<_>>()
        };
        assert_eq!(found(7.0), [("risen".into(), 61, 70), ("split".into(), 12, 0)]);
        assert_eq!(found(2.0), [("split".into(), 12, 0)]);
    }
}
