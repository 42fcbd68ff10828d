//! The report as HTML, without scripts or outside resources.

use std::collections::{BTreeMap, BTreeSet};

use keyward_api::directory::short_name;
use keyward_api::incidents::{Incident, Kind, Variable};
use keyward_model::Timestamp;
use keyward_model::event::{EventKind, EventOutcome};

use super::evidence::{Evidence, id_of};
use super::selection::Group;

/// Markup. Text from the server becomes markup only through [`escape`].
struct Html(String);

struct Page<'a> {
    out: String,
    incident: &'a Incident,
    evidence: &'a Evidence,
}

pub(super) fn render(incident: &Incident, evidence: &Evidence, now: Timestamp) -> String {
    let mut page = Page { out: String::new(), incident, evidence };
    page.summary(now);
    page.list("Gaps in this report", evidence.gaps.iter().collect());
    page.list("Warnings", incident.warnings.iter().collect());
    page.checklist();
    page.timeline();
    page.secrets();
    page.items();
    page.changes();

    let is_secret = incident.summary.kind == Kind::Secret;
    page.records(if is_secret { "Requests for the secret" } else { "Requests of the principal" }, &evidence.activity);
    page.records("Changes of the exposed secrets", &evidence.replacements);
    page.list("Notes", incident.notes.iter().collect());
    page.verification();

    let Html(id) = escape(&incident.summary.id);
    let style = include_str!("page.css");
    let body = page.out;

    format!(
        r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Incident {id}</title>
<style>{style}</style>
<main>
<h1>Incident {id}</h1>
{body}</main>
</html>
"#
    )
}

impl Page<'_> {
    fn summary(&mut self, now: Timestamp) {
        let incident = self.incident;
        let summary = &self.incident.summary;
        let is_secret = summary.kind == Kind::Secret;
        let is_complete = self.evidence.gaps.is_empty();
        let block = if summary.blocked { "blocked" } else { "not blocked" };
        let facts = [
            (if is_secret { "Secret" } else { "Principal" }, escape(&summary.title())),
            ("Kind", optional((summary.kind == Kind::Offboarding).then_some("offboarding"))),
            ("Checklist", state(&incident.headline(), None, incident.open_count() > 0)),
            ("Logins", optional((!is_secret).then_some(block))),
            ("Reason", optional(summary.reason.as_deref())),
            ("Period from", time(summary.since.as_deref())),
            ("Opened", time(Some(&summary.opened_at))),
            ("Opened by", escape(&short_name(&summary.opened_by))),
            ("Closed", time(summary.closed_at.as_deref().or(Some("not yet")))),
            ("Evidence", state(if is_complete { "complete" } else { "incomplete" }, None, !is_complete)),
            ("Written", time(Some(&now.rfc3339()))),
        ];

        self.out += "<dl>\n";
        for (name, Html(value)) in facts.iter().filter(|(_, value)| !value.0.is_empty()) {
            self.out += &format!("<dt>{name}</dt><dd>{value}</dd>\n");
        }
        self.out += "</dl>\n<p>All times are in UTC.</p>\n";
    }

    fn checklist(&mut self) {
        let rows = self.incident.rows.iter().map(|row| {
            let copies: Vec<_> = row.places.iter().map(Variable::to_string).filter(|it| *it != row.title).collect();
            let detail = Some(row.detail.as_str()).filter(|detail| !detail.is_empty());
            vec![
                escape(row.kind.name()),
                escape(&row.title),
                escape(&copies.join(", ")),
                escape(&row.programs.join(", ")),
                state(&row.label(), detail, row.is_open()),
                time(row.at.as_deref()),
            ]
        });
        let rows = rows.collect();
        self.table("Checklist", &["Kind", "Subject", "Also in", "Programs", "State", "Ticked"], rows);
    }

    fn timeline(&mut self) {
        let rows = self.incident.timeline.iter().map(|event| {
            vec![
                time(Some(&event.at)),
                escape(&short_name(&event.by)),
                escape(&event.text),
                self.step(Some(&event.request_id)),
            ]
        });
        let rows = rows.collect();
        self.table("Timeline", &["Time", "By", "Step", "Proofs"], rows);
    }

    fn secrets(&mut self) {
        let evidence = self.evidence;
        let [activity, changes] = [&evidence.activity, &evidence.replacements].map(|groups| {
            let mut by_name = BTreeMap::<&str, Vec<&Group>>::new();
            groups.iter().for_each(|group| by_name.entry(evidence.name(&group.first)).or_default().push(group));
            by_name
        });

        let mut rows = Vec::new();
        for secret in &self.incident.secrets {
            let versions = |group: &Group| group.first.kv_version.zip(secret.version);
            // A write counts too: its author knows the value.
            let reads = activity.get(secret.path.as_str()).into_iter().flatten().filter(|group| {
                (group.first.is_disclosure() || group.first.is(EventKind::VersionCreated))
                    && group.first.is_success()
                    && versions(group).is_none_or(|(one, read)| one == read)
            });

            let last_read = secret.last_read.as_deref().and_then(Timestamp::parse_rfc3339);
            let later = changes.get(secret.path.as_str()).into_iter().flatten().filter(|group| {
                // Without both version numbers, only the time tells whether a change came later.
                let is_after = group.last.time() >= last_read;
                versions(group).map_or(is_after, |(one, read)| one > read)
            });

            rows.push(vec![
                escape(&secret.path),
                number(secret.version),
                optional(secret.owner.as_deref()),
                number((secret.reads > 0).then_some(secret.reads)),
                time(secret.last_read.as_deref()),
                self.links(reads.map(|group| id_of(&group.last)).collect()),
                self.links(later.map(|group| id_of(&group.last)).collect()),
            ]);
        }

        let titles = ["Secret", "Version", "Owner", "Reads", "Last read", "Proofs", "Proofs of later changes"];
        self.table("Secrets that were read", &titles, rows);
    }

    fn items(&mut self) {
        let rows = self.incident.items.iter().map(|item| {
            vec![
                escape(&item.kind),
                escape(&item.name),
                number(Some(item.count)),
                state(item.label(), item.detail.as_deref(), item.is_exposed()),
                time(item.ended_at.as_deref()),
                time(item.expires.as_deref()),
                self.step(item.request_id.as_deref()),
            ]
        });
        let rows = rows.collect();
        self.table("Credentials", &["Kind", "Name", "Count", "State", "Ended", "Expires", "Proofs of the step"], rows);
    }

    fn changes(&mut self) {
        let rows = self.incident.changes.iter().map(|change| {
            let proof = self.links(BTreeSet::from([change.record_id.as_str()]));
            vec![time(Some(&change.at)), escape(&change.verb), escape(&change.object), escape(&change.name), proof]
        });
        let rows = rows.collect();
        self.table("Changes to review", &["Time", "Operation", "Kind", "Name", "Proof"], rows);
    }

    fn records(&mut self, title: &'static str, groups: &[Group]) {
        let rows = groups.iter().map(|Group { first, last, count }| {
            vec![
                time(Some(first.ts.as_str())),
                time((*count > 1).then_some(last.ts.as_str())),
                number(Some(*count)),
                optional(first.subject.id.as_deref()),
                escape(&first.source.ip),
                escape(&format!("{} {}", first.event_name, first.action)),
                escape(self.evidence.name(first)),
                number(first.kv_version),
                optional(first.outcome.map(EventOutcome::name)),
                self.links(BTreeSet::from([id_of(first), id_of(last)])),
            ]
        });
        let rows = rows.collect();
        let titles = ["First", "Last", "Count", "Caller", "From", "Event", "Object", "Version", "Outcome", "Proofs"];
        self.table(title, &titles, rows);
    }

    fn verification(&mut self) {
        let proofs = &self.evidence.proofs;
        let Some(least) = proofs.values().map(|proof| proof.witnesses).min() else { return };
        let alone = proofs.values().filter(|proof| proof.witnesses == 0).count();
        let witnesses = match least {
            0 => format!("<strong>{alone} of them have no cosignature, and rest on the operator's word.</strong>"),
            _ => format!("At least {least} of the cluster's other members have cosigned each one."),
        };

        self.out += &format!(
            "<h2>Verify the proofs</h2>\n<p>The {} files in <code>proofs</code> each hold one audit record, in the \
             format c2sp.org/tlog-proof. {witnesses}</p>\n\
             <p><code>keyward audit verify -keys=keys.txt -witnesses={least} proofs</code></p>\n\
             <p>Compare <code>keys.txt</code> with keys that you got by another way. A proof shows that its record is \
             in the log, not that there are no others. Names, counts and states are the server's statements, since \
             records hold only references. This page is not signed.</p>\n",
            proofs.len()
        );
    }

    fn step(&self, request: Option<&str>) -> Html {
        let records = request.and_then(|request| self.evidence.steps.get(request));
        self.links(records.into_iter().flatten().map(id_of).collect())
    }

    fn links(&self, ids: BTreeSet<&str>) -> Html {
        let link = |id: &str| {
            if !self.evidence.proofs.contains_key(id) {
                return "<strong>missing</strong>".to_owned();
            }
            let Html(end) = optional(id.get(id.len().saturating_sub(6)..));
            let Html(id) = escape(id);
            format!(r#"<a href="proofs/{id}.tlog-proof" title="{id}">{end}</a>"#)
        };
        Html(ids.into_iter().map(link).collect::<Vec<_>>().join(" "))
    }

    fn list(&mut self, title: &'static str, lines: Vec<&String>) {
        if !lines.is_empty() {
            let items: String = lines.into_iter().map(|line| format!("<li>{}</li>\n", escape(line).0)).collect();
            self.out += &format!("<h2>{title}</h2>\n<ul>\n{items}</ul>\n");
        }
    }

    fn table(&mut self, title: &'static str, columns: &[&'static str], rows: Vec<Vec<Html>>) {
        self.out += &format!("<h2>{title}</h2>\n");
        if rows.is_empty() {
            self.out += "<p>None were found.</p>\n";
            return;
        }

        let head = columns.join("</th><th>");
        self.out += &format!("<div tabindex=\"0\"><table>\n<thead><tr><th>{head}</th></tr></thead>\n");
        for row in rows {
            let cells: Vec<_> = row.into_iter().map(|cell| cell.0).collect();
            self.out += &format!("<tr><td>{}</td></tr>\n", cells.join("</td><td>"));
        }

        self.out += "</table></div>\n";
    }
}

/// Also shows control characters, and those that reverse the direction of text, as escapes.
fn escape(text: &str) -> Html {
    let mut out = String::new();
    for c in text.chars() {
        match c {
            '&' => out += "&amp;",
            '<' => out += "&lt;",
            '>' => out += "&gt;",
            '"' => out += "&quot;",
            '\'' => out += "&#39;",
            c if c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}') => {
                out.extend(c.escape_default());
            }
            c => out.push(c),
        }
    }

    Html(out)
}

fn optional(text: Option<&str>) -> Html {
    escape(text.unwrap_or_default())
}

fn number(number: Option<u64>) -> Html {
    Html(number.map(|number| number.to_string()).unwrap_or_default())
}

fn time(text: Option<&str>) -> Html {
    let Some((day, rest)) = text.and_then(|text| text.split_once('T')) else { return optional(text) };
    Html(format!("<time>{} {}</time>", escape(day).0, optional(rest.get(..8)).0))
}

fn state(label: &str, detail: Option<&str>, is_bad: bool) -> Html {
    let Html(label) = escape(label);
    let detail = detail.map(|detail| format!(": {}", escape(detail).0)).unwrap_or_default();
    Html(if is_bad { format!("<strong>{label}</strong>{detail}") } else { format!("{label}{detail}") })
}
