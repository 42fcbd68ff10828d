//! `config/sts/<account>`: the role with which a mount asks IAM about the principals of another account.

use keyward_aws::{Arn, Principal};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::tables::mounts::Mount;
use keyward_outbound::CallError;
use keyward_wire::fields::{Field, Params};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::client::Client;
use crate::entries::{self, Entry};

/// Most roles whose paths a mount remembers. At the limit it forgets all.
const FULL_ARNS_MAX: usize = 4096;

keyward_wire::settings! {
    #[derive(Serialize, Deserialize)]
    pub(super) struct Account {
        sts_role: String,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        #[param(restricts)]
        external_id: String,
    }
}

impl Entry for Account {
    const FOLDER: &'static str = "config/sts";
    const METADATA_KEY: Option<&'static str> = None;

    const PARAMETERS: &'static [Field] = &[Field::captured("account_id"), Field::group(Self::FIELDS)];

    fn update(&mut self, params: &Params<'_>, _: &Mount, _: &str) -> Result<Vec<String>, Refusal> {
        self.apply(params)?;
        if self.sts_role.is_empty() { Err(Refusal::malformed("missing sts role")) } else { Ok(Vec::new()) }
    }

    fn to_response(&self) -> Value {
        json!(self)
    }
}

/// Looks up a user or role in its own account.
pub(super) async fn principal(
    context: &Context<'_>,
    mount: &Mount,
    client: &Client,
    arn: &Arn<'_>,
) -> Result<Principal, CallError> {
    let account = entries::find::<Account>(context.worker, mount, arn.account);
    let connection = client.connection(&context.worker.app);

    let mut key = None;
    if let Some(account) = account.map_err(|refusal| refusal.to_string())? {
        let mut parameters = vec![
            ("RoleArn", account.sts_role.as_str()),
            ("ExternalId", account.external_id.as_str()),
            ("RoleSessionName", "keyward"),
            ("DurationSeconds", "900"),
        ];
        parameters.retain(|(_, value)| !value.is_empty());

        let assumed = connection.temporary_key("AssumeRole", &parameters).await;
        key = Some(
            assumed
                .map_err(|error| CallError::from(error).within(&format!("cannot assume {}", account.sts_role)))?
                .credentials,
        );
    }

    connection.principal(arn, key.as_ref()).await.map_err(CallError::from)
}

/// Returns the ARN of the principal `id` with its path, which STS omits for a role. The error may name the mount's own
/// identity, so it is only for the log.
pub(super) async fn full_arn(
    context: &Context<'_>,
    mount: &Mount,
    client: &Client,
    arn: &Arn<'_>,
    id: &str,
) -> Result<String, CallError> {
    let key = (arn.canonical(), id.to_owned());
    let cache = || client.full_arns.lock();
    if let Some(known) = cache().get(&key) {
        return Ok(known.clone());
    }

    // A role that was made again under this name may have another path.
    let found = principal(context, mount, client, arn).await?;
    if found.id != id {
        return Err("the name belongs to another principal now".into());
    }

    let mut cache = cache();
    if cache.len() >= FULL_ARNS_MAX {
        cache.clear();
    }
    cache.insert(key, found.arn.clone());
    Ok(found.arn)
}
