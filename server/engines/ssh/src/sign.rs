//! `sign` and `issue`. A certificate is handed out only after its record is committed.

use keyward_api::error::Code;
use keyward_core::error::Refusal;
use keyward_core::identity::token::{self, TokenKind};
use keyward_core::pipeline::certificates::Requester;
use keyward_core::pipeline::context::Context;
use keyward_model::{Entropy, Timestamp};
use keyward_state::Draft;
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;
use russh::keys::PublicKey;
use russh::keys::ssh_key::certificate::{Builder, CertType};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::authority::{Authority, Issuer};
use crate::keys::{self, KeyType};
use crate::offload;
use crate::records::{self, Record};
use crate::role::{self, Role};
use crate::terms::{KeyFault, Terms, check_key};

pub(crate) const SIGN_FIELDS: &[Field] = &[Field::group(FIELDS), Field::text("public_key")];
pub(crate) const ISSUE_FIELDS: &[Field] = &[Field::group(FIELDS), Field::text("key_type"), Field::int("key_bits")];
const FIELDS: &[Field] = &[
    Field::captured("role"),
    Field::duration("ttl"),
    Field::text("valid_principals").restricts(),
    Field::text("cert_type"),
    Field::text("key_id"),
    Field::map("critical_options").restricts(),
    Field::map("extensions"),
];

/// A request that its role permits.
struct Order<'a> {
    role_name: &'a str,
    role: Role,
    terms: Terms,
    issuer: Issuer,
}

pub(crate) async fn sign(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let role = Role::find(context, name)?
        .ok_or_else(|| Refusal::malformed_as(Code::UNKNOWN_ROLE, format!("Unknown role: {name}")))?;
    let key = match &*context.params.text("public_key")? {
        "" => return Err(Refusal::malformed("missing public_key")),
        key => keys::parse_public(key)
            .map_err(|why| Refusal::malformed(format!("failed to parse public_key as SSH key: {why}")))?,
    };

    let (family, bits) = keys::family(&key);
    check_key(&role, (family, bits)).map_err(|fault| {
        let why = match fault {
            KeyFault::Type => format!("key of type {family} is not allowed"),
            KeyFault::Size => format!("key is of an invalid size: {bits}"),
        };
        Refusal::malformed(format!("public_key failed to meet the key requirements: {why}"))
    })?;
    Order::new(context, name, role)?.fulfil(context, &key, json!({})).await
}

pub(crate) async fn issue(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let params = context.params;
    let role = Role::find(context, name)?
        .ok_or_else(|| Refusal::malformed_as(Code::UNKNOWN_ROLE, format!("unknown role: {name}")))?;
    let type_name = params.string("key_type")?.unwrap_or("rsa".into());
    let key_type = KeyType::parse(&type_name, params.int("key_bits")?.unwrap_or(0))?;
    check_key(&role, key_type.family()).map_err(|fault| {
        Refusal::malformed(match fault {
            KeyFault::Type => "provided key_type value not in allowed_user_key_types",
            KeyFault::Size => "provided key_bits value not in list of role's allowed_user_key_types",
        })
    })?;

    let order = Order::new(context, name, role)?;
    let pair = offload::generate(context.worker, key_type).await?;
    let key = keys::parse_public(&pair.public).map_err(Refusal::internal)?;
    let data = json!({ "private_key": pair.private, "private_key_type": type_name });
    order.fulfil(context, &key, data).await
}

impl<'a> Order<'a> {
    fn new(context: &Context<'_>, role_name: &'a str, role: Role) -> Result<Self, Refusal> {
        let terms = Terms::decide(context, &role)?;
        let authority = Authority::find(context)?;
        if authority.issuers.is_empty() {
            return Err(Refusal::MalformedAs500("error creating signer: no keys configured".into()));
        }
        let issuer = authority.require(role.issuer())?.clone();
        Ok(Self { role_name, role, terms, issuer })
    }

    /// Signs and records the certificate, and adds it to `data`.
    async fn fulfil(&self, context: &Context<'_>, key: &PublicKey, mut data: Value) -> Result<ApiResponse, Refusal> {
        let barrier = &context.worker.app.barrier;
        let mount = context.mount()?.id;
        let mut serial = [0; 8];
        barrier.entropy().fill(&mut serial);

        let now = Timestamp(0).plus_seconds(barrier.now().seconds());
        let record = Record {
            serial: u64::from_be_bytes(serial).max(1), // a revocation list cannot contain 0
            is_host: self.terms.is_host,
            key_id: self.key_id(&context.session()?.token.display_name, key)?,
            principals: self.terms.principals.clone(),
            role: self.role_name.to_owned(),
            issuer: self.issuer.id.clone(),
            not_before: now.plus_seconds(-self.role.not_before_duration).max(Timestamp(0)),
            not_after: now.plus_seconds(self.terms.ttl_s),
            requester: Requester::of(context)?,
            is_revoked: false,
        };

        let unsigned = self.unsigned(&record, key, barrier.entropy()).map_err(|_| failed())?;
        let issuer = self.issuer.clone();
        let algorithm = self.role.algorithm_signer.clone();
        let signed = offload::run(context.worker, issuer.is_rsa(), move || {
            let signer = issuer.signing_key()?.signer(&algorithm)?;
            unsigned.sign(&signer).and_then(|certificate| certificate.to_openssh()).map_err(|_| failed())
        });
        data["signed_key"] = (signed.await? + "\n").into();
        data["serial_number"] = record.serial_number().into();

        let worker = context.worker;
        let session = context.session()?;
        if worker.blocks(&worker.origins(session)?, session.token.created)? {
            return Err(Refusal::Unauthenticated);
        }

        let store = |draft: &mut Draft<'_>| {
            self.confirm(context, draft)?;
            records::RECORDS.put(draft, mount, &record.serial_number(), &record)
        };
        context.write(store).await?;

        Ok(ApiResponse::data(&data).and_warn(self.terms.warnings.clone()))
    }

    /// A request may wait long for its key, and its certificate cannot be taken back.
    fn confirm(&self, context: &Context<'_>, draft: &mut Draft<'_>) -> Result<(), Refusal> {
        let session = context.session()?;
        let mount = context.mount()?.id;
        let now = draft.now();

        // This request may itself have used up a token with limited uses.
        let has_row = session.token.kind == TokenKind::Service && session.token.uses == 0;
        if has_row && token::get(draft, &session.key)?.is_none_or(|(token, _)| token.is_expired(now)) {
            return Err(Refusal::Unauthenticated);
        }

        let role = role::ROLES.get(draft, mount, self.role_name)?;
        if role.as_ref() != Some(&self.role) || Authority::get(draft, mount)?.resolve(&self.issuer.id).is_none() {
            return Err(Refusal::Unavailable("the role or its issuer has changed meanwhile; try again".into()));
        }
        Ok(())
    }

    fn key_id(&self, display_name: &str, key: &PublicKey) -> Result<String, Refusal> {
        let format = match self.role.key_id_format.as_str() {
            _ if !self.terms.key_id.is_empty() => return Ok(self.terms.key_id.clone()),
            "" if display_name.is_empty() => "vault-{{public_key_hash}}",
            "" => "vault-{{token_display_name}}-{{public_key_hash}}",
            format => format,
        };
        let hash = hex::encode(Sha256::digest(key.to_bytes().map_err(|_| failed())?));
        let filled = format.replace("{{public_key_hash}}", &hash).replace("{{role_name}}", self.role_name);
        Ok(filled.replace("{{token_display_name}}", display_name).replace(char::is_control, " "))
    }

    fn unsigned(
        &self,
        record: &Record,
        key: &PublicKey,
        entropy: &dyn Entropy,
    ) -> russh::keys::ssh_key::Result<Builder> {
        let mut nonce = vec![0_u8; 32];
        entropy.fill(&mut nonce);
        let [start, end] = [record.not_before, record.not_after].map(|time| time.seconds().unsigned_abs());
        let mut builder = Builder::new(nonce, key.key_data().clone(), start, end)?;
        builder.serial(record.serial)?.key_id(&record.key_id)?;
        builder.cert_type(if record.is_host { CertType::Host } else { CertType::User })?;
        if record.principals.is_empty() && self.role.allow_empty_principals {
            builder.all_principals_valid()?;
        }

        for principal in &record.principals {
            builder.valid_principal(principal)?;
        }

        for (name, value) in &self.terms.critical_options {
            builder.critical_option(name, value)?;
        }

        for (name, value) in &self.terms.extensions {
            builder.extension(name, value)?;
        }
        Ok(builder)
    }
}

fn failed() -> Refusal {
    Refusal::internal("cannot sign an SSH certificate")
}
