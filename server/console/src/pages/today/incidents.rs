//! Incidents that nobody has closed.

use keyward_api::incidents::{IncidentQuery, Kind, Summary};
use keyward_api::routes::incidents::LIST_INCIDENTS;

use super::{Item, Part, Remark};
use crate::call::Failure;
use crate::context::Context;
use crate::view::{Link, Time};

pub(super) async fn part(context: &Context) -> Result<Part, Failure> {
    let page = context.call(LIST_INCIDENTS.with(&IncidentQuery { after: None, open: true })).await?;
    let mut part = Part::new("Incidents", Link::to("incidents"));
    part.items = page.incidents.iter().map(item).collect();
    Ok(part.if_quiet(Remark::Well("No incident is open.".to_owned())))
}

fn item(incident: &Summary) -> Item {
    Item {
        badge: if incident.kind == Kind::Offboarding { ("warn", "offboarding") } else { ("bad", "leak") },
        title: incident.title(),
        detail: incident.reason.clone().unwrap_or_default(),
        time: Some(("opened", Time::relative(&incident.opened_at))),
        action: ("Open", Link::to("incident").with("id", &incident.id)),
    }
}
