//! The handlers of Vault's `config/ca`, and of OpenBao's routes for several issuers.

use std::sync::Arc;

use keyward_api::Hidden;
use keyward_api::outcome::{Finding, HarmKind};
use keyward_approvals::changes::{self, Change};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::listing;
use keyward_core::pipeline::login::is_valid_name;
use keyward_model::{Id, OrderBy as _};
use keyward_state::Draft;
use keyward_wire::fields::Field;
use keyward_wire::response::{ApiResponse, ResponseBody};
use serde_json::json;

use crate::authority::{Authority, DEFAULT, Issuer};
use crate::keys::{KeyPair, KeyType, parse_public};
use crate::role::{self, Role};
use crate::{approval, offload};

/// The object in audit records and requests for approval.
pub(crate) const OBJECT: &str = "SSH authority";

pub(crate) const KEY_FIELDS: &[Field] = &[
    Field::bool("generate_signing_key"),
    Field::text("key_type"),
    Field::int("key_bits"),
    Field::text("private_key"),
    Field::text("public_key"),
    Field::text("managed_key_name").refused(NO_MANAGED_KEYS),
    Field::text("managed_key_id").refused(NO_MANAGED_KEYS),
];
pub(crate) const ISSUER_FIELDS: &[Field] =
    &[Field::text("issuer_name"), Field::bool("publish"), Field::bool("set_default")];
pub(crate) const IMPORT_FIELDS: &[Field] = &[Field::group(KEY_FIELDS), Field::group(ISSUER_FIELDS)];
const NO_MANAGED_KEYS: &str = "it has no managed keys: generate a key, or give one";
const UNPUBLISHED: &str = "`public_key` did not have this issuer until now, so hosts may not trust it yet";

pub(crate) fn read_first(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let authority = Authority::find(context)?;
    let issuer = authority.resolve(DEFAULT).ok_or(Refusal::malformed("keys haven't been configured yet"))?;
    Ok(ApiResponse::data(&json!({ "public_key": issuer.public_key })))
}

pub(crate) async fn write_first(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let ensure_empty = |authority: &Authority| match authority.issuers.as_slice() {
        [] => Ok(()),
        _ => Err(Refusal::malformed("keys are already configured; delete them before reconfiguring")),
    };
    ensure_empty(&*Authority::find(context)?)?;

    let issuer = new_issuer(context).await?;
    let add = |_: &mut Draft<'_>, authority: &mut Authority| {
        ensure_empty(authority)?;
        authority.issuers.push(issuer.clone());
        authority.set_default(&issuer.id);
        Ok(ApiResponse::data(&json!({ "public_key": issuer.public_key })))
    };
    change(context, &add).await
}

/// Serves one issuer's key, or without a reference all published ones.
pub(crate) fn public_key(context: &Context<'_>, reference: &str) -> Result<ApiResponse, Refusal> {
    let authority = Authority::find(context)?;
    let keys =
        if reference.is_empty() { authority.published() } else { authority.require(reference)?.public_key.clone() };
    if keys.is_empty() {
        return Err(Refusal::Absent);
    }
    Ok(ApiResponse::new(200, ResponseBody::Text("text/plain", keys.into_bytes())))
}

pub(crate) fn list(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let authority = Authority::find(context)?;
    let mut ids: Vec<String> = authority.issuers.iter().map(|issuer| issuer.id.clone()).collect();
    ids.order_by(Ord::cmp);
    listing::with_info(context, ids, |id| Ok(authority.describe(authority.require(id)?)))
}

pub(crate) fn read(context: &Context<'_>, reference: &str) -> Result<ApiResponse, Refusal> {
    let authority = Authority::find(context)?;
    Ok(ApiResponse::data(&authority.describe(authority.require(reference)?)))
}

pub(crate) async fn add(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    // Only Vault's routes answer an invalid key type with 500.
    let issuer = new_issuer(context).await.map_err(|refusal| match refusal {
        Refusal::MalformedAs500(text) => Refusal::Malformed(text),
        other => other,
    })?;
    let add = |_: &mut Draft<'_>, authority: &mut Authority| {
        let existing = authority.with_key(&issuer.public_key).map(|existing| existing.id.clone());
        if existing.is_none() {
            authority.issuers.push(issuer.clone());
        }
        if authority.issuers.len() == 1 {
            authority.set_default(existing.as_ref().unwrap_or(&issuer.id));
        }

        let mut response = configure(context, authority, existing.as_ref().unwrap_or(&issuer.id), name)?;
        if existing.is_some() {
            response.warn("an issuer with this public key exists already, so none was added".to_owned());
        }
        Ok(response)
    };
    change(context, &add).await
}

pub(crate) async fn update(context: &Context<'_>, reference: &str) -> Result<ApiResponse, Refusal> {
    let update = |_: &mut Draft<'_>, authority: &mut Authority| configure(context, authority, reference, "");
    change(context, &update).await
}

pub(crate) fn read_default(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    Ok(ApiResponse::data(&json!({ DEFAULT: Authority::find(context)?.require(DEFAULT)?.id })))
}

pub(crate) async fn write_default(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let reference = context.params.text(DEFAULT)?.into_owned();
    if reference.is_empty() || reference == DEFAULT {
        return Err(Refusal::malformed("`default` must be the name or the id of an issuer"));
    }

    let switch = |_: &mut Draft<'_>, authority: &mut Authority| {
        let issuer = authority.require(&reference)?.clone();
        authority.set_default(&issuer.id);
        let mut response = ApiResponse::data(&json!({ DEFAULT: issuer.id }));
        if !issuer.publish {
            response.warn(UNPUBLISHED.to_owned());
        }
        Ok(response)
    };
    change(context, &switch).await
}

/// Deletes one issuer, or without a reference all.
pub(crate) async fn delete(context: &Context<'_>, reference: &str) -> Result<ApiResponse, Refusal> {
    if context.request.is_guarded() {
        ensure_unused(context, reference)?;
    }

    let delete = |draft: &mut Draft<'_>, authority: &mut Authority| {
        let (ids, subject): (Vec<String>, _) = match authority.resolve(reference) {
            Some(issuer) => (vec![issuer.id.clone()], format!("the SSH issuer {reference}")),
            None if reference.is_empty() && !authority.issuers.is_empty() => {
                (authority.issuers.iter().map(|issuer| issuer.id.clone()).collect(), "all SSH issuers".to_owned())
            }
            None => return Ok(ApiResponse::no_content()),
        };
        let described = Change::new(OBJECT, format!("destroy {subject} of {}", context.mount()?.path));
        changes::gate(draft, context.authorizer()?, &described.bound_to(ids.concat().as_bytes()))?;
        authority.issuers.retain(|issuer| !ids.contains(&issuer.id));
        Ok(ApiResponse::no_content())
    };
    let response = change(context, &delete).await?;
    Ok(if reference.is_empty() { response } else { ApiResponse::with_warnings(stranded_roles(context)?) })
}

type Edit<'a> = dyn Fn(&mut Draft<'_>, &mut Authority) -> Result<ApiResponse, Refusal> + 'a;

async fn change(context: &Context<'_>, edit: &Edit<'_>) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let decide = |draft: &mut Draft<'_>| {
        let mut authority = Authority::get(draft, mount)?;
        let before = authority.clone();
        let response = edit(draft, &mut authority)?;
        let is_trusted = |id: &str| before.issuers.iter().any(|issuer| issuer.id == id && issuer.publish);
        if is_trusted(&before.default) && !is_trusted(&authority.default) {
            let finding = Finding::new(HarmKind::LocksOut, UNPUBLISHED)
                .remedy("first write `publish=true` to it, and update them");
            Refusal::unless_accepted(&context.request.accepted(), vec![finding])?;
        }
        approval::gate(draft, context, &before, &authority)?;
        authority.put(draft, mount)?;
        Ok(response)
    };
    context.write_with_response(decide, Ok).await
}

/// Applies [`ISSUER_FIELDS`]. `name` is the one in the path, or empty.
fn configure(
    context: &Context<'_>,
    authority: &mut Authority,
    reference: &str,
    name: &str,
) -> Result<ApiResponse, Refusal> {
    let params = context.params;
    let before = authority.require(reference)?.clone();
    let name = if name.is_empty() { params.text("issuer_name")?.into_owned() } else { name.to_owned() };
    if !name.is_empty() && (!is_valid_name(&name) || name.eq_ignore_ascii_case(DEFAULT)) {
        return Err(Refusal::malformed("an issuer's name has only letters, digits, - _ and ., and is not `default`"));
    }
    if authority.resolve(&name).is_some_and(|other| other.id != before.id) {
        return Err(Refusal::malformed("issuer name already in use"));
    }

    let publish = params.bool("publish")?;
    let is_default = params.is_set("set_default") || authority.default == before.id;
    if is_default && publish == Some(false) {
        return Err(Refusal::malformed("the default issuer is always published"));
    }

    for issuer in authority.issuers.iter_mut().filter(|issuer| issuer.id == before.id) {
        issuer.publish = publish.unwrap_or(issuer.publish);
        if !name.is_empty() {
            issuer.name.clone_from(&name);
        }
    }

    if is_default {
        authority.set_default(&before.id);
    }

    let mut response = ApiResponse::data(&authority.describe(authority.require(&before.id)?));
    if is_default && !before.publish {
        response.warn(UNPUBLISHED.to_owned());
    }
    if !before.name.is_empty() && authority.resolve(&before.name).is_none() {
        response.warn(format!("a role whose issuer_ref is {} can no longer sign", before.name));
    }
    Ok(response)
}

/// A warning if the issuer of a role does not exist.
fn stranded_roles(context: &Context<'_>) -> Result<Vec<String>, Refusal> {
    let authority = Authority::find(context)?;
    let mut count = 0_usize;
    for name in role::ROLES.names(context.worker, context.mount()?.id)? {
        count +=
            usize::from(Role::find(context, &name)?.is_some_and(|role| authority.resolve(role.issuer()).is_none()));
    }
    let warning =
        || format!("roles without an issuer cannot sign ({count}): write config/issuers, or their issuer_ref");
    Ok((count > 0).then(warning).into_iter().collect())
}

/// Refuses to delete an issuer, or without a reference all, while roles sign with it.
fn ensure_unused(context: &Context<'_>, reference: &str) -> Result<(), Refusal> {
    let authority = Authority::find(context)?;
    let is_meant =
        |issuer: &Issuer| reference.is_empty() || authority.resolve(reference).is_some_and(|it| it.id == issuer.id);
    for name in role::ROLES.names(context.worker, context.mount()?.id)? {
        if Role::find(context, &name)?.is_some_and(|role| authority.resolve(role.issuer()).is_some_and(is_meant)) {
            let finding = Finding::new(HarmKind::Breaks, "roles sign with this key, which would be lost")
                .remedy("give them another issuer first, in config/issuers or their issuer_ref");
            return Refusal::unless_accepted(&context.request.accepted(), vec![finding]);
        }
    }
    Ok(())
}

async fn new_issuer(context: &Context<'_>) -> Result<Issuer, Refusal> {
    let KeyPair { public, private } = key_pair(context).await?;
    let id = Id::random(context.worker.app.barrier.entropy()).to_uuid();
    Ok(Issuer {
        id,
        name: String::new(),
        public_key: public,
        private_key: private,
        publish: false,
        parsed: Arc::default(),
    })
}

/// Reads the key of the request, or generates one.
async fn key_pair(context: &Context<'_>) -> Result<KeyPair, Refusal> {
    let params = context.params;
    let public = params.text("public_key")?.into_owned();
    let private = Hidden::new(params.text("private_key")?);
    match (public.is_empty(), private.expose().is_empty(), params.bool("generate_signing_key")?) {
        (false, false, _) => {
            let mut pair = offload::run(context.worker, true, move || KeyPair::from_private(private.expose())).await?;
            parse_public(&public)
                .map_err(|why| Refusal::malformed(format!("Unable to parse public_key as an SSH public key: {why}")))?;
            if pair.adopt_public(&public) {
                Ok(pair)
            } else {
                Err(Refusal::malformed("public_key does not belong to private_key"))
            }
        }
        (_, _, Some(false)) => Err(Refusal::malformed(
            "if generate_signing_key is false, either both public_key and private_key or a managed key must be provided",
        )),
        (true, true, _) => {
            let name = params.string("key_type")?.unwrap_or("ssh-rsa".into());
            offload::generate(context.worker, KeyType::parse(&name, params.int("key_bits")?.unwrap_or(0))?).await
        }
        _ => Err(Refusal::malformed(
            "only one of public_key and private_key set; give both, or neither to generate a key",
        )),
    }
}
