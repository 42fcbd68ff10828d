//! Reads of values from external stores.

use keyward_core::authorization::secret::Read;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_providers::Fault;
use keyward_providers::kv::Value;
use keyward_secrets::store::SecretStore;
use keyward_wire::answer::Answer;

use super::call::Understood;
use super::read;
use super::reading::Reading;

/// Handles an authorized read.
///
/// # Errors
/// The secret, version or key does not exist, or the store fails to return it.
pub(super) async fn value(context: &Context<'_>, call: &Understood, reading: &Reading) -> Result<Answer, Refusal> {
    let held = call.held.take();
    let value = match held {
        Some(value) => value,
        None => fetch(context).await?,
    };
    let shown =
        std::str::from_utf8(value.data.expose()).ok().filter(|text| reading.key.is_some() || text.starts_with('{'));
    let shown = shown.ok_or_else(|| Fault::Protocol("its value is not a JSON object".into()))?;
    let version = value.version.as_ref();
    let version = version
        .map(|version| format!(",\"version\":{},\"created\":\"{}\"", version.number, read::moment(version.created)));
    let mut out = Vec::with_capacity(shown.len() + 384);
    out.push(b'{');
    Ok(read::answer(context, call, reading, out, version.as_deref().unwrap_or_default(), shown))
}

/// Fetches the value into `call` before a grant use is consumed, so that a failure does not spend one.
///
/// # Errors
/// See [`value`].
pub(super) async fn look(context: &Context<'_>, call: &Understood) -> Result<(), Refusal> {
    call.held.replace(Some(fetch(context).await?));
    Ok(())
}

async fn fetch(context: &Context<'_>) -> Result<Value, Refusal> {
    SecretStore::read(&context.authorization::<Read>()?).await
}
