//! One page of the records that a search finds.

use askama::Template;
use keyward_api::audit::search::{Hit, Page};
use keyward_api::audit::text::{Label, Names, POLICIES, action, outcome, path_of};
use keyward_api::wording::entry_document;
use keyward_model::event::EventOutcome;

use super::filters::Filters;
use super::scan::Scan;
use super::{RESOLVE, member_name};
use crate::context::Context;
use crate::pages::browse::link_to;
use crate::reply::{Outcome, Reply};
use crate::view::{Link, Time, plain};

/// The records on a page.
const AUDIT_PAGE_ROWS: usize = 50;
/// The characters that are shown of a hash or an id.
const ID_CHARS: usize = 14;

#[derive(Template)]
#[template(path = "audit/records.html")]
struct Records<'a> {
    rows: Vec<Row<'a>>,
    found: &'a Page,
    scan: &'a Scan<'a>,
    /// The search without `data/`, if the path has it.
    plain_path: Option<Link>,
    newest: Option<Link>,
    older: Option<Link>,
}

/// A name, or else a shortened id.
struct Cell {
    text: String,
    is_id: bool,
    link: Option<Link>,
}

struct Row<'a> {
    time: Time,
    who: Cell,
    from: &'a str,
    action: String,
    what: Cell,
    version: Option<u64>,
    /// A label and its tone.
    outcome: (&'a str, &'static str),
    explain: Option<Link>,
    /// The search for all records of the same secret.
    same_resource: Option<Link>,
    facts: Vec<(&'static str, &'a str)>,
    json: String,
}

pub(super) async fn fragment(context: &Context) -> Outcome {
    let search = Filters::read(context);
    let after = context.param("after");
    let mut scan = Scan::begin(context, &search).await?;
    let found = scan.page(context, after, AUDIT_PAGE_ROWS).await?;
    let rows = found.records.iter().map(|hit| row(hit, &scan.names)).collect();

    let plain_path = search.secret.replacen("/data/", "/", 1);
    Reply::fragment(&Records {
        rows,
        found: &found,
        scan: &scan,
        plain_path: (plain_path != search.secret).then(|| search.of_secret(&plain_path).link("audit")),
        newest: (!after.is_empty()).then(|| search.link("audit")),
        older: found.next.as_ref().map(|next| search.link("audit").with("after", next)),
    })
}

fn row<'a>(hit: &'a Hit, names: &'a Names) -> Row<'a> {
    let record = &hit.record;
    let token = names.token(record);
    let resource = names.resource(record);
    let path = resource.filter(|uri| !uri.starts_with(POLICIES)).map(path_of);
    let principal = token.map(|token| format!("token:{}", token.accessor));
    let principal = principal.or_else(|| record.entity_id().map(|id| format!("entity:{id}")));
    let explain = principal.zip(path.as_ref()).filter(|_| record.is_denial()).map(|(principal, path)| {
        Link::to("explain").with("principal", principal).with("path", path).with("action", record.action.as_str())
    });

    let page = resource.map(|uri| match path_of(uri) {
        name if uri.starts_with(POLICIES) => Link::to("policy").with("name", name),
        path => link_to(&path),
    });

    let same_caller = record.subject.id.as_deref().map(|id| Link::to("audit").with("subject", id));
    let tone = match record.outcome {
        Some(EventOutcome::Success) => "ok",
        Some(EventOutcome::Deny) => "bad",
        _ => "warn",
    };

    let rule = record.determining.first().map_or("", String::as_str);
    let facts = [
        ("Event", record.event_name.as_str()),
        ("Action", record.action.as_str()),
        ("Object", record.change.object.as_deref().unwrap_or_default()),
        ("Code", record.code.as_str()),
        ("Deciding rule", if entry_document(rule).is_some() { "an access entry" } else { rule }),
        ("Purpose", record.purpose_of_use.as_deref().unwrap_or_default()),
        ("Alias", record.alias.as_str()),
        ("Destination", record.egress.destination.as_str()),
        ("Token", token.map_or("", |token| &token.display_name)),
        ("Token accessor", token.map_or("", |token| &token.accessor)),
        ("Entity", record.entity_id().unwrap_or_default()),
        ("Request", record.request_id.as_deref().unwrap_or_default()),
        ("Decision", record.decision_id.as_str()),
        ("Recorded by", member_name(hit.member.as_deref())),
    ];
    Row {
        time: Time::exact(record.ts.as_str()),
        who: cell(names.who(record), same_caller),
        from: &record.source.ip,
        action: action(record),
        same_resource: record.reference().map(|it| Link::to("audit").with("secret", path.as_deref().unwrap_or(it))),
        what: cell(names.what(record), page),
        version: record.kv_version,
        outcome: (outcome(record), tone),
        explain,
        facts: facts.into_iter().filter(|(_, value)| !value.is_empty()).collect(),
        json: format!("{:#}", record.stored),
    }
}

fn cell(label: Label, link: Option<Link>) -> Cell {
    match label {
        Label::Name(text) => Cell { text: plain(text), is_id: false, link },
        Label::Id(id) => Cell { text: id.split(' ').map(shortened).collect::<Vec<_>>().join(" "), is_id: true, link },
    }
}

fn shortened(id: &str) -> String {
    let more = if id.chars().count() > ID_CHARS { "…" } else { "" };
    id.chars().take(ID_CHARS).chain(more.chars()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_record_without_names_shows_its_references() {
        let record = json!({
            "action": "read", "event": "SECRET_DENY", "outcome": "deny", "resource_ref": "rr1.1.BGu5QZxrFXEm9h0Pz3Yfnw",
            "subject": { "id": "0123456789abcdef", "type": "token" },
        });
        let hit = Hit { member: None, record: record.into() };
        let names = Names::default();
        let row = row(&hit, &names);
        assert_eq!((row.who.text.as_str(), row.what.text.as_str()), ("token 0123456789abcd…", "rr1.1.BGu5QZxr…"));
        assert_eq!(row.same_resource.unwrap().to_string(), "audit?secret=rr1.1.BGu5QZxrFXEm9h0Pz3Yfnw");
        assert!(row.explain.is_none());
    }

    #[test]
    fn an_administrative_record_shows_its_verb_and_object() {
        let change = json!({ "object": "hook", "verb": "rotate_key", "ref": "rr1.1.a.0b" });
        let record = json!({ "action": "administer", "event": "SYS_CONFIG", "change": change });
        let hit = Hit { member: None, record: record.into() };
        let mut names = Names::default();
        names.uris.insert("rr1.1.a.0b".into(), Some("keyward+object://sys/hooks/deploy".into()));
        let row = row(&hit, &names);
        assert_eq!((row.action.as_str(), row.what.text.as_str()), ("rotate key", "hook sys/hooks/deploy"));
        assert_eq!(row.same_resource.unwrap().to_string(), "audit?secret=rr1.1.a");
    }

    #[test]
    fn a_request_for_approval_is_not_shown_as_a_read() {
        assert_eq!(action(&json!({ "action": "read", "event": "APPROVAL_REQUESTED" }).into()), "approval requested");
        assert_eq!(action(&json!({ "action": "read", "event": "SECRET_PERMIT" }).into()), "read");
    }
}
