//! The handlers that use a key: they check the parameters and choose an [`Operation`].

use std::borrow::Cow;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_api::error::Code;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_model::{Secret, SecretBytes};
use keyward_transit_keys::{HashAlgorithm, KeyType, Marshaling, RsaPadding, SaltLength, SignOptions, decode_base64};
use keyward_wire::fields::{Field, Params};
use keyward_wire::gotext::quote;
use keyward_wire::response::ApiResponse;

use crate::batch::{Item, Items, Shape};
use crate::cache::{self, CachedKey};
use crate::lifecycle::{NAME, OTHER_TYPE};
use crate::operation::Operation;
use crate::unsupported::PURE_ED25519;
use crate::{refusal, upsert};

pub(crate) const NOT_FOUND: &str = "encryption key not found";
const DEFAULT_HASH: &str = "sha2-256";

const BATCH: Field = Field::objects("batch_input");
const CIPHER_BATCH: Field = BATCH.with_members(&[ASSOCIATED_DATA]);
const NONCE: Field = Field::text("nonce").refused("the server chooses it").checked_by_handler();
const CONTEXT: Field = Field::text("context");
const VERSION: Field = Field::int("key_version");
const ASSOCIATED_DATA: Field = Field::text("associated_data").restricts();
const PARTIAL_FAILURE: Field = Field::int("partial_failure_response_code");
const CIPHERTEXT: Field = Field::text("ciphertext");
const PADDING: Field = Field::text("padding_scheme");
const INPUT: Field = Field::text("input");
const PATH_ALGORITHM: Field = Field::captured("urlalgorithm");

pub(crate) const ENCRYPT: &[Field] = &[
    CIPHER_BATCH,
    PADDING,
    NAME,
    Field::text("plaintext"),
    CONTEXT,
    VERSION,
    ASSOCIATED_DATA,
    PARTIAL_FAILURE,
    Field::text("type"),
    Field::bool("convergent_encryption"),
    NONCE,
    Field::text("iv").harmless(OTHER_TYPE),
];
pub(crate) const DECRYPT: &[Field] = &[
    CIPHER_BATCH,
    PADDING,
    NAME,
    CIPHERTEXT,
    CONTEXT,
    ASSOCIATED_DATA,
    PARTIAL_FAILURE,
    NONCE.harmless("the ciphertext contains it"),
];
pub(crate) const REWRAP: &[Field] = &[
    CIPHER_BATCH,
    NAME,
    CIPHERTEXT,
    CONTEXT,
    ASSOCIATED_DATA,
    VERSION,
    Field::text("decrypt_padding_scheme"),
    Field::text("encrypt_padding_scheme"),
    NONCE.harmless("the server chooses it"),
];
pub(crate) const DATA_KEY: &[Field] =
    &[NAME, Field::captured("plaintext"), Field::int("bits"), CONTEXT, VERSION, ASSOCIATED_DATA, PADDING, NONCE];
pub(crate) const HMAC: &[Field] = &[BATCH, NAME, PATH_ALGORITHM, Field::text("algorithm"), INPUT, VERSION];
const SIGNATURE: &[Field] = &[
    BATCH,
    NAME,
    PATH_ALGORITHM,
    INPUT,
    CONTEXT,
    Field::text("hash_algorithm"),
    Field::text("algorithm"),
    Field::bool("prehashed"),
    Field::text("signature_algorithm"),
    Field::text("marshaling_algorithm"),
    Field::text("salt_length"),
    Field::text("signature_context").refused("use Pure Ed25519").checked_by_handler(),
];
pub(crate) const SIGN: &[Field] = &[Field::group(SIGNATURE), VERSION];
pub(crate) const VERIFY: &[Field] = &[
    Field::group(SIGNATURE),
    Field::text("signature"),
    Field::text("hmac"),
    Field::text("cmac").refused("verify an hmac or a signature").checked_by_handler(),
    Field::int("mac_length").harmless(OTHER_TYPE),
];

pub(crate) async fn encrypt(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let members = &["plaintext", "context", "key_version", "associated_data", "nonce", "padding_scheme"];
    let items = Items::read(context.params, Shape { members, required: Some(("plaintext", "to encrypt")) })?;
    if items.single().is_some_and(|item| item.input.is_none()) {
        return Err(Refusal::malformed("missing plaintext to encrypt"));
    }

    let derived = items.have_contexts()?;
    let key = match cache::find(context.worker, context.mount()?.id, name)? {
        Some(key) => key,
        None => {
            Box::pin(upsert::create(context, name, derived)).await?;
            find(context, name, NOT_FOUND)?
        }
    };
    Operation::Encrypt.respond(context, &key, items).await
}

pub(crate) async fn decrypt(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let members = &["ciphertext", "context", "associated_data", "padding_scheme"];
    let shape = Shape { members, required: Some(("ciphertext", "to decrypt")) };
    use_ciphertexts(context, name, Operation::Decrypt, shape).await
}

pub(crate) async fn rewrap(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let members = &[
        "ciphertext",
        "context",
        "associated_data",
        "key_version",
        "nonce",
        "decrypt_padding_scheme",
        "encrypt_padding_scheme",
    ];
    let shape = Shape { members, required: None };
    use_ciphertexts(context, name, Operation::Rewrap, shape).await
}

async fn use_ciphertexts(
    context: &Context<'_>,
    name: &str,
    operation: Operation,
    shape: Shape,
) -> Result<ApiResponse, Refusal> {
    let items = Items::read(context.params, shape)?;
    if items.single().is_some_and(|item| item.ciphertext.is_empty()) {
        return Err(Refusal::malformed("missing ciphertext to decrypt"));
    }
    items.have_contexts()?;
    let key = find(context, name, NOT_FOUND)?;
    operation.respond(context, &key, items).await
}

pub(crate) async fn data_key(context: &Context<'_>, (form, name): (&str, &str)) -> Result<ApiResponse, Refusal> {
    if !["plaintext", "wrapped"].contains(&form) {
        return Err(Refusal::malformed("Invalid path, must be 'plaintext' or 'wrapped'"));
    }

    let mut item =
        Item::of_params(context.params, &["context", "key_version", "associated_data", "nonce", "padding_scheme"])?;
    decode_base64(&item.context).map_err(|_| Refusal::malformed("failed to base64-decode context"))?;
    decode_base64(&item.associated_data).map_err(|_| Refusal::malformed("failed to base64-decode associated_data"))?;

    let key = find(context, name, NOT_FOUND)?;
    let length = match context.params.int("bits")? {
        Some(128) => 16,
        Some(256) | None => 32,
        Some(512) => 64,
        Some(_) => return Err(Refusal::malformed("invalid bit length")),
    };
    let mut bytes = SecretBytes::new(vec![0; length]);
    context.worker.app.barrier.entropy().fill(bytes.expose_mut());
    item.input = Some(Secret::new(STANDARD.encode(bytes.expose())));

    let mut data = Operation::Encrypt.run_one(context, &key, item).await?;
    if form == "plaintext" {
        data["plaintext"] = STANDARD.encode(bytes.expose()).into();
    }
    Ok(ApiResponse::data(&data))
}

pub(crate) async fn hmac(context: &Context<'_>, (name, in_path): (&str, &str)) -> Result<ApiResponse, Refusal> {
    let items = Items::read(context.params, Shape { members: &["input"], required: None })?;
    let key = find(context, name, NOT_FOUND)?;
    key.check_not_deleted().map_err(refusal)?;
    let number = key.version_for_hmac(context.params.int("key_version")?.unwrap_or(0)).map_err(refusal)?;
    let algorithm = hmac_algorithm(&hash_name(context.params, in_path, &["algorithm"])?)?;
    Operation::Hmac(algorithm, number).respond(context, &key, items).await
}

pub(crate) async fn sign(context: &Context<'_>, (name, in_path): (&str, &str)) -> Result<ApiResponse, Refusal> {
    let items = signed_items(context, &["input", "context", "signature_context"])?;
    let key = find(context, name, "signing key not found")?;
    let options = sign_options(context.params, in_path, key.parameters.key_type, "signing")?;
    if key.parameters.key_type == KeyType::Ed25519 && options.prehashed {
        return Err(Refusal::malformed(PURE_ED25519));
    }
    let operation = Operation::Sign(options, context.params.int("key_version")?.unwrap_or(0));
    operation.respond(context, &key, items).await
}

pub(crate) async fn verify(context: &Context<'_>, (name, in_path): (&str, &str)) -> Result<ApiResponse, Refusal> {
    let items = signed_items(context, &["input", "context", "signature_context", "signature", "hmac", "cmac"])
        .map_err(|refusal| match refusal {
            // Vault answers a malformed batch with 400 only here.
            Refusal::MalformedAs500(text) => Refusal::Malformed(text),
            other => other,
        })?;
    let (key, operation) = if have_hmacs(&items).map_err(Refusal::malformed)? {
        let key = find(context, name, NOT_FOUND)?;
        let algorithm = hmac_algorithm(&hash_name(context.params, in_path, &["hash_algorithm", "algorithm"])?)?;
        (key, Operation::VerifyHmac(algorithm))
    } else {
        let key = find(context, name, "signature verification key not found")?;
        let options = sign_options(context.params, in_path, key.parameters.key_type, "verification")?;
        (key, Operation::Verify(options))
    };
    operation.respond(context, &key, items).await
}

/// Whether the items have HMACs, and not signatures. All must agree.
fn have_hmacs(Items { items, is_batch }: &Items) -> Result<bool, &'static str> {
    let signatures = items.iter().any(|item| item.signature.is_some());
    let hmacs = items.iter().any(|item| item.signature.is_none() && item.hmac.is_some());
    let missing = items.iter().any(|item| item.signature.is_none() && item.hmac.is_none());
    match (signatures, hmacs, missing) {
        (_, _, true) if !is_batch => Err("neither a 'signature' nor an 'hmac' were given to verify"),
        (true, true, _) => Err("elements of batch_input must all provide 'signature' or all provide 'hmac'"),
        (true, _, true) => Err("some elements of batch_input are missing 'signature'"),
        (_, true, true) => Err("some elements of batch_input are missing 'hmac'"),
        (_, _, true) => Err("no batch_input elements have 'signature' or 'hmac'"),
        _ => Ok(hmacs),
    }
}

fn sign_options(params: &Params<'_>, in_path: &str, key_type: KeyType, purpose: &str) -> Result<SignOptions, Refusal> {
    // Vault reads the older `algorithm` only if `hash_algorithm` is empty, and its signatures must verify here.
    let fields: &[&str] = if params.get("hash_algorithm").is_some() { &["hash_algorithm", "algorithm"] } else { &[] };
    let hash = hash_name(params, in_path, fields)?;
    let text = |name: &str, default: &'static str| params.string(name).map(|text| text.unwrap_or(default.into()));
    let padding = RsaPadding::parse(&text("signature_algorithm", "")?);

    // Only RSA keys have a padding.
    let padding = if key_type.is_rsa() { padding } else { padding.or(Ok(RsaPadding::Pss)) };
    let options = SignOptions {
        hash: SignOptions::parse_hash(&hash).map_err(refusal)?,
        marshaling: Marshaling::parse(&text("marshaling_algorithm", "asn1")?).map_err(refusal)?,
        salt_length: SaltLength::parse(&text("salt_length", "auto")?).map_err(refusal)?,
        prehashed: params.flag("prehashed")?,
        padding: padding.map_err(refusal)?,
    };

    if !key_type.supports_signing() {
        return Err(Refusal::malformed(format!("key type {key_type} does not support {purpose}")));
    }
    if key_type == KeyType::Ed25519 && !text("signature_context", "")?.is_empty() {
        return Err(Refusal::malformed(PURE_ED25519));
    }
    options.check().map_err(refusal)?;
    Ok(options)
}

/// The name of the hash function: from the path, or else from the first of `fields` that is set.
fn hash_name<'a>(params: &'a Params<'_>, in_path: &'a str, fields: &[&str]) -> Result<Cow<'a, str>, Refusal> {
    if !in_path.is_empty() {
        return Ok(in_path.into());
    }
    for field in fields {
        if let Some(name) = params.string(field)?.filter(|name| !name.is_empty()) {
            return Ok(name);
        }
    }
    Ok(DEFAULT_HASH.into())
}

fn hmac_algorithm(name: &str) -> Result<HashAlgorithm, Refusal> {
    HashAlgorithm::parse(name).ok_or_else(|| Refusal::malformed(format!("unsupported algorithm {}", quote(name))))
}

/// Without a batch, a missing `input` is an empty one.
fn signed_items(context: &Context<'_>, members: &'static [&'static str]) -> Result<Items, Refusal> {
    let mut items = Items::read(context.params, Shape { members, required: None })?;
    if let (false, Some(item)) = (items.is_batch, items.items.first_mut()) {
        item.input.get_or_insert_with(|| Secret::new(String::new()));
    }
    Ok(items)
}

fn find(context: &Context<'_>, name: &str, if_missing: &'static str) -> Result<Arc<CachedKey>, Refusal> {
    cache::find(context.worker, context.mount()?.id, name)?
        .ok_or(Refusal::malformed_as(Code::TRANSIT_KEY_NOT_FOUND, if_missing))
}
