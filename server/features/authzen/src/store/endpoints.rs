//! `sys/authz/store`: the profile and the documents.

use keyward_api::authzen::{AuthzenContent, AuthzenDocument, AuthzenStore};
use keyward_api::routes::authzen::{
    DELETE_AUTHZEN_DOCUMENT, GET_AUTHZEN_DOCUMENT, GET_AUTHZEN_STORE, SET_AUTHZEN_PROFILE, WRITE_AUTHZEN_DOCUMENT,
};
use keyward_approvals::changes::{self, Change};
use keyward_core::audit::record::ChangeHashes;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, Safeguard};
use keyward_core::pipeline::login::is_valid_name;
use keyward_core::rows::encode;
use keyward_model::Table;
use keyward_state::{Columns, Draft};
use keyward_wire::response::ApiResponse;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::{
    Contents, DOCUMENTS, Document, Kind, Profile, SETTINGS, SETTINGS_KEY, STORE_BYTES_MAX, STORE_DOCUMENT_BYTES_MAX,
    STORE_DOCUMENTS_MAX, Settings, cache,
};

const OBJECT: &str = "authzen store";
const READ: Endpoint = Endpoint { audit: AuditSpec::system(OBJECT), ..Endpoint::READ };
const WRITE: Endpoint = Endpoint { audit: AuditSpec::config(OBJECT), ..Endpoint::WRITE };

/// The endpoints below `sys/`.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.authzen.read",
        handler: Handler::Sync(|context, _| describe(context)),
        ..READ.serving(&GET_AUTHZEN_STORE)
    },
    Endpoint {
        name: "sys.authzen.write",
        effect: Effect::Widens(Safeguard::Approval),
        handler: Handler::Async(|context, _| Box::pin(set_profile(context))),
        ..WRITE.serving(&SET_AUTHZEN_PROFILE)
    },
    Endpoint { name: "sys.authzen.document.read", handler: Handler::Sync(read), ..READ.serving(&GET_AUTHZEN_DOCUMENT) },
    Endpoint {
        name: "sys.authzen.document.write",
        effect: Effect::Widens(Safeguard::Approval),
        handler: Handler::Async(|context, path| Box::pin(write(context, path))),
        ..WRITE.serving(&WRITE_AUTHZEN_DOCUMENT)
    },
    Endpoint {
        name: "sys.authzen.document.delete",
        effect: Effect::Widens(Safeguard::Approval),
        handler: Handler::Async(|context, path| Box::pin(delete(context, path))),
        ..WRITE.serving(&DELETE_AUTHZEN_DOCUMENT)
    },
];

fn describe(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let Contents { settings, documents } = Contents::load(context.worker)?;
    let names = |kind| documents.iter().filter(|it| it.kind == kind).map(|it| it.name.clone()).collect();
    let store = AuthzenStore {
        profile: settings.profile.name().into(),
        policy_version: format!("pv_{}", settings.version),
        policies: names(Kind::Policies),
        entities: names(Kind::Entities),
    };
    respond(&GET_AUTHZEN_STORE, &store)
}

async fn set_profile(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    require_sudo(context)?;
    let name = context.input(&SET_AUTHZEN_PROFILE)?.profile;
    let profile = [Profile::Keyward, Profile::Generic].into_iter().find(|profile| profile.name() == name);
    let profile = profile.ok_or_else(|| Refusal::malformed("profile must be keyward or generic"))?;
    let decide = |draft: &mut Draft<'_>| {
        let before = settings(draft)?;
        if before.profile == profile {
            return Ok(());
        }
        let summary = format!("set the profile of the AuthZEN store to \"{name}\"");
        // The approval is for the documents that are then in force.
        let change = Change::new(OBJECT, summary).bound_to(&before.version.to_be_bytes());
        changes::gate(draft, context.authorizer()?, &change)?;
        advance(draft, Settings { profile, ..before })
    };
    context.write_no_content(decide).await
}

fn read(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    let (kind, name) = locate(path)?;
    let document = DOCUMENTS.find(context.worker, &kind.key(&*context.keys()?, name))?.ok_or(Refusal::Absent)?;
    let mut shown = AuthzenDocument { name: name.to_owned(), ..AuthzenDocument::default() };
    match kind {
        Kind::Policies => shown.policy = Some(document.text),
        Kind::Entities => {
            shown.entities =
                Some(serde_json::from_str(&document.text).map_err(|error| Refusal::damaged(OBJECT, error))?);
        }
    }
    respond(&GET_AUTHZEN_DOCUMENT, &shown)
}

async fn write(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    require_sudo(context)?;
    let (kind, name) = locate(path)?;
    let text = given_text(context, kind)?;
    if text.len() > STORE_DOCUMENT_BYTES_MAX {
        return Err(too_large());
    }

    let document = Document { kind, name: name.to_owned(), text };
    let _turn = cache::turn(context.worker).await;
    let Contents { settings: checked, mut documents } = Contents::load(context.worker)?;
    let replaced = documents.extract_if(.., |other| other.kind == kind && other.name == name).next();
    audit_change(context, replaced.as_ref(), Some(&document));

    let before = replaced.map(|replaced| replaced.text);
    let change = (before.as_ref() != Some(&document.text))
        .then(|| change("write", &document).with_texts(before.unwrap_or_default(), document.text.as_str()));
    documents.push(document.clone());
    if documents.len() > STORE_DOCUMENTS_MAX {
        return Err(Refusal::malformed(format!("a store has at most {STORE_DOCUMENTS_MAX} documents")));
    }
    if documents.iter().map(|document| document.text.len()).sum::<usize>() > STORE_BYTES_MAX {
        return Err(Refusal::malformed(format!("the documents of a store have at most {STORE_BYTES_MAX} bytes")));
    }
    cache::check(context.worker, documents).await?;

    let row = encode(&document)?;
    let decide = |draft: &mut Draft<'_>| {
        // The document was checked together with the others as they were at that version.
        if settings(draft)?.version != checked.version {
            return Err(Refusal::unavailable("another request has changed the store; try again"));
        }
        if let Some(change) = &change {
            changes::gate(draft, context.authorizer()?, change)?;
        }
        advance(draft, checked)?;
        let key = kind.key(draft.keyring(), name);
        Ok(draft.put(Table::Works, &key, Columns::default(), row.expose())?)
    };
    context.write_no_content(decide).await
}

/// The other documents form a store without this one, so nothing is compiled.
async fn delete(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    require_sudo(context)?;
    let (kind, name) = locate(path)?;
    let decide = |draft: &mut Draft<'_>| {
        let key = kind.key(draft.keyring(), name);
        let Some(document) = DOCUMENTS.get(draft, &key)? else { return Ok(()) };
        audit_change(context, Some(&document), None);
        let change = change("delete", &document).with_texts(document.text, "");
        changes::gate(draft, context.authorizer()?, &change)?;
        let before = settings(draft)?;
        advance(draft, before)?;
        Ok(draft.remove(Table::Works, &key)?)
    };
    context.write_no_content(decide).await
}

/// Other programs enforce the answers, so a change needs as much as a change of rules.
fn require_sudo(context: &Context<'_>) -> Result<(), Refusal> {
    if context.permit.sudo() { Ok(()) } else { Err(Refusal::Denied) }
}

fn change(verb: &str, Document { kind, name, .. }: &Document) -> Change {
    Change::new(OBJECT, format!("{verb} the {} \"{name}\" of the AuthZEN store", parameter(*kind)))
}

fn locate(path: &str) -> Result<(Kind, &str), Refusal> {
    let (kind, name) = match path.split_once('/') {
        Some(("policies", name)) => (Kind::Policies, name),
        Some(("entities", name)) => (Kind::Entities, name),
        _ => return Err(Refusal::UnsupportedPath),
    };
    if is_valid_name(name) {
        return Ok((kind, name));
    }
    Err(Refusal::malformed("the name of a document has letters, digits and `_`, and within it `-` and `.`"))
}

const fn parameter(kind: Kind) -> &'static str {
    match kind {
        Kind::Policies => "policy",
        Kind::Entities => "entities",
    }
}

fn given_text(context: &Context<'_>, kind: Kind) -> Result<String, Refusal> {
    // An escaped character has up to six bytes.
    if context.request.body.len() > 8 * STORE_DOCUMENT_BYTES_MAX {
        return Err(too_large());
    }

    match (context.input(&WRITE_AUTHZEN_DOCUMENT), kind) {
        (Ok(AuthzenContent { policy: Some(text), entities: None }), Kind::Policies)
        | (Ok(AuthzenContent { policy: None, entities: Some(Value::String(text)) }), Kind::Entities) => {
            Ok(keyward_cedar::with_line_feeds(&text))
        }
        (Ok(AuthzenContent { policy: None, entities: Some(list @ Value::Array(_)) }), Kind::Entities) => {
            Ok(list.to_string())
        }
        (_, Kind::Policies) => Err(Refusal::malformed("give the parameter policy as a Cedar text, and no other")),
        (_, Kind::Entities) => Err(Refusal::malformed("give the parameter entities as a list, and no other")),
    }
}

fn too_large() -> Refusal {
    Refusal::malformed(format!("a document has at most {STORE_DOCUMENT_BYTES_MAX} bytes: split it"))
}

fn audit_change(context: &Context<'_>, before: Option<&Document>, after: Option<&Document>) {
    let [before, after] = [before, after].map(|document| document.map(|it| Sha256::digest(&it.text).into()));
    context.update_audit(|audit| audit.changed = Some(Box::new(ChangeHashes { before, after })));
}

fn settings(draft: &mut Draft<'_>) -> Result<Settings, Refusal> {
    Ok(SETTINGS.get(draft, SETTINGS_KEY)?.unwrap_or_default())
}

/// Stores the settings with the next version.
fn advance(draft: &mut Draft<'_>, settings: Settings) -> Result<(), Refusal> {
    SETTINGS.put(draft, SETTINGS_KEY, &Settings { version: settings.version + 1, ..settings })
}
