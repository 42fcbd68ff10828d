//! All pages of a search, as one file.

use std::collections::HashSet;

use keyward_api::audit::record::Record;
use keyward_api::audit::search::Page;
use keyward_api::audit::text::{Label, Names, action, outcome};

use super::filters::Filters;
use super::member_name;
use super::scan::{BATCH_RECORDS, Scan};
use crate::context::Context;
use crate::export::{EXPORT_ROWS_MAX, Export, Field};
use crate::reply::Outcome;

const HEADINGS: [&str; 8] = ["Time", "Who", "From", "Action", "What", "Version", "Outcome", "Request"];

pub(super) async fn file(context: &Context) -> Outcome {
    let filters = Filters::read(context);
    let mut scan = Scan::begin(context, &filters).await?;
    let mut export = Export::new(HEADINGS.to_vec());
    export.notes = scan.warnings.clone();

    // A later page may repeat a write.
    let mut seen = HashSet::new();
    let mut after = String::new();
    let mut reached = String::new();
    for _ in 0..EXPORT_ROWS_MAX / BATCH_RECORDS {
        let found = scan.page(context, &after, BATCH_RECORDS).await?;
        export.gaps.extend(gaps(&found));
        for hit in &found.records {
            if hit.record.id.as_ref().is_none_or(|id| seen.insert(id.clone())) {
                export.rows.push(fields(&hit.record, &scan.names));
            }
        }

        reached = found.reached.unwrap_or(reached);
        after = found.next.unwrap_or_default();
        if after.is_empty() {
            break;
        }
    }

    if !after.is_empty() {
        export.gaps.insert(format!("the search stopped at {reached}; for older records, enter that time as Before"));
    }
    if scan.unnamed > 0 {
        export.gaps.insert(format!("records about secrets that do not exist now are left out ({})", scan.unnamed));
    }
    if let Some(failure) = &scan.failure {
        export.gaps.insert(format!("names could not be looked up: {}", failure.message));
    }
    export.reply(context, "audit")
}

fn fields(record: &Record, names: &Names) -> Vec<Field> {
    let whole = |(Label::Name(text) | Label::Id(text)): Label| Field::Text(text);
    vec![
        Field::text(record.ts.as_str()),
        whole(names.who(record)),
        Field::text(record.source.ip.as_str()),
        Field::Text(action(record)),
        whole(names.what(record)),
        record.kv_version.map_or(Field::Text(String::new()), Field::Number),
        Field::text(outcome(record)),
        Field::text(record.request_id.as_deref().unwrap_or_default()),
    ]
}

fn gaps(found: &Page) -> Vec<String> {
    let name = |name: &Option<String>| member_name(name.as_deref()).to_owned();
    let mut gaps = Vec::new();
    gaps.extend(
        found.missing.iter().map(|it| format!("the records of {} are missing: it {}", name(&it.name), it.why())),
    );
    gaps.extend(
        found.damaged.iter().map(|it| format!("damaged lines in the files of {} were skipped", name(&it.name))),
    );
    gaps.extend(found.beginnings.iter().map(|it| format!("the files of {} begin at {}", name(&it.name), it.time)));
    gaps.extend(found.member_removed.iter().map(|time| format!("a member was removed at {time}, with its reads")));
    gaps.extend(found.restored.iter().map(|time| format!("the cluster was restored at {time}")));
    gaps.extend(found.writes_lost_until.iter().map(|time| format!("no member has recorded some writes until {time}")));
    gaps
}
