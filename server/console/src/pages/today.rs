//! Today: only what needs attention. Each part states either its items, or what it has checked.

mod approvals;
mod certificates;
mod denials;
mod health;
mod incidents;
mod rotations;
mod steps;

use askama::Template;
use keyward_api::routes::audit::GET_AUDIT_SINKS;

use crate::call::Failure;
use crate::context::Context;
use crate::pages::browse::mounts::Mounts;
use crate::pages::browse::places;
use crate::reply::{Outcome, Page, Reply};
use crate::routes::Route;
use crate::view::{Command, Count, Link, Time};

pub(super) const ROUTES: &[Route] = &[
    Route::get("today", &page),
    Route::get("today-steps", &steps::fragment),
    Route::post("today-steps", &steps::hide),
    Route::get("today-incidents", &part),
    Route::get("today-rotations", &part),
    Route::get("today-certificates", &part),
    Route::get("today-denials", &part),
    Route::get("today-health", &part).of_cluster(),
];

/// Items that one part shows.
const ITEMS_MAX: usize = 8;
/// Folders and secrets that the page shows.
const PLACES_MAX: usize = 12;

/// One subject of the page.
#[derive(Template)]
#[template(path = "today/part.html")]
struct Part {
    title: &'static str,
    /// The page that shows all items.
    all: Link,
    /// The most urgent first.
    items: Vec<Item>,
    remarks: Vec<Remark>,
}

/// Something that needs attention.
struct Item {
    /// The tone and the text of its badge.
    badge: (&'static str, &'static str),
    title: String,
    detail: String,
    /// A time, with the words before it.
    time: Option<(&'static str, Time)>,
    /// The page on which to act, with the label of its button.
    action: (&'static str, Link),
}

/// A line about what was checked.
enum Remark {
    Well(String),
    /// The age of a periodic check that stands in for a new one.
    Earlier(String),
    /// The person may not see it.
    Hidden(String),
    /// The check failed or is incomplete, so the page cannot say that nothing needs attention.
    Unsure(String),
}

impl Part {
    const fn new(title: &'static str, all: Link) -> Self {
        Self { title, all, items: Vec::new(), remarks: Vec::new() }
    }

    fn or_failed(subject: &'static str, part: Result<Self, Failure>) -> Self {
        part.unwrap_or_else(|failure| {
            let text = format!("{subject} could not be checked: {}", failure.message);
            let remark = if failure.is_denied() { Remark::Hidden(text) } else { Remark::Unsure(text) };
            Self { remarks: vec![remark], ..Self::new(subject, Link::to("today")) }
        })
    }

    /// Adds a remark if the part has found nothing and has no other remark.
    fn if_quiet(mut self, remark: Remark) -> Self {
        if self.items.is_empty() && self.remarks.is_empty() {
            self.remarks.push(remark);
        }
        self
    }

    fn total(&self) -> Count {
        Count(self.items.len() as u64)
    }
}

#[derive(Template)]
#[template(path = "today/page.html")]
struct Today {
    approvals: Part,
    /// `None` if the mounts could not be read.
    places: Option<Vec<(String, Link)>>,
    has_steps: bool,
    has_incidents: bool,
    /// Whether the person can see anything of the cluster.
    has_cluster: bool,
}

async fn page(context: &Context) -> Outcome {
    let approvals = Part::or_failed("Approvals", approvals::part(context).await);
    let has_steps = steps::are_offered(context).await;
    let rights = [
        ("read", "sys/metrics"),
        ("read", super::cluster::BACKUPS),
        ("read", super::cluster::MEMBERS),
        ("read", super::cluster::SEALS),
        ("read", GET_AUDIT_SINKS.declaration.path),
    ];

    let has_cluster = context.tenant().is_empty() && context.permits(rights).await.contains(&true);
    let places = match Mounts::read(context).await {
        Ok(mounts) => Some(places::outermost(context, &mounts).await),
        Err(_) => None,
    };
    let has_incidents = context.may("read", "sys/incidents").await;
    let view = Today { approvals, places, has_steps, has_incidents, has_cluster };
    let commands = ["approvals list", "rotate overdue", "report denied -since=1d"].into_iter();
    let commands = commands.chain(has_incidents.then_some("incident list"));
    let commands = commands.chain(view.has_cluster.then_some("doctor")).map(Command::new);
    Ok(commands.fold(Page::new("Today", &view)?, Page::command).reply())
}

async fn part(context: &Context) -> Outcome {
    let (subject, part) = match context.path.as_str() {
        "today-incidents" => ("Incidents", incidents::part(context).await),
        "today-rotations" => ("Rotations", rotations::part(context).await),
        "today-certificates" => ("Certificates", certificates::part(context).await),
        "today-denials" => ("Denials", denials::part(context).await),
        _ => ("The cluster", health::part(context).await),
    };
    Reply::fragment(&Part::or_failed(subject, part))
}
