//! The credentials that an incident knows only from the declarations of their endpoints.
//!
//! An endpoint that hands out a credential declares its `Ending`. For `Ending::Block` it supplies a list of the unused
//! ones, which become items of the incident. For `Ending::Never` nothing can be done, so an audit record of that
//! endpoint only adds a note with the declared advice.

use std::collections::BTreeMap;

use keyward_api::audit::record::Record as AuditRecord;
use keyward_core::error::Refusal;
use keyward_core::pipeline::credential::{Credential, Ending};
use keyward_core::pipeline::endpoint::Endpoint;
use keyward_core::pipeline::registry::Registry;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::blocks::Block;
use keyward_model::Timestamp;
use keyward_model::event::EventKind;

use crate::inventory::{End, Holding};
use crate::record::{Record, time};

/// The principal's unused credentials that the block alone ends.
pub(crate) async fn holdings(worker: &Worker, block: &Block) -> Result<Vec<Holding>, Refusal> {
    let now = worker.app.barrier.effective_now();
    let endings: BTreeMap<_, _> = all(worker).map(|(_, credential)| (credential.noun, credential.ending)).collect();

    let mut holdings = Vec::new();
    for (noun, ending) in endings {
        let Ending::Block(list) = ending else { continue };
        for unused in list(worker).await?.iter().filter(|it| now < it.expires && block.covers(&it.origins, it.created))
        {
            holdings.push(Holding { is_shared: true, ..Holding::new(noun, &unused.name, End::Block) });
        }
    }

    Ok(holdings)
}

/// Keeps the time of an audit record of something that cannot be taken back.
pub(crate) fn mention(worker: &Worker, record: &mut Record, found: &AuditRecord) {
    let mut lasting = all(worker).filter(|(_, credential)| matches!(credential.ending, Ending::Never(_)));
    if let Some((_, credential)) = lasting.find(|(endpoint, _)| is_record_of(endpoint, found))
        && let Some(at) = found.time()
        && record.since <= Some(at)
    {
        let last = record.progress.mentions.entry(credential.noun.to_owned()).or_insert(at);
        *last = at.max(*last);
    }
}

pub(crate) fn notes(worker: &Worker, record: &Record) -> Vec<String> {
    let note = |(noun, at): (&String, &Timestamp)| {
        let Ending::Never(advice) = all(worker).find(|(_, it)| it.noun == noun.as_str())?.1.ending else { return None };
        Some(format!("it got {noun}s, the last at {}: {advice}", time(*at)))
    };
    record.progress.mentions.iter().filter_map(note).collect()
}

fn is_record_of(endpoint: &Endpoint, found: &AuditRecord) -> bool {
    // The record of a wrapped response names no engine.
    found.action == endpoint.audit.action
        && (found.engine.as_deref() == Some(endpoint.audit.engine) || found.is(EventKind::WrapIssued))
        && found.change.object.as_deref() == endpoint.audit.object
        && (endpoint.verb.is_empty() || found.change.verb == endpoint.verb)
}

fn all(worker: &Worker) -> impl Iterator<Item = (&'static Endpoint, &'static Credential)> {
    Registry::of(&worker.app).engines.iter().flat_map(|engine| engine.credentials())
}
