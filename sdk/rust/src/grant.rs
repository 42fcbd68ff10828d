//! Grants, and calls with a secret that the application does not see.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use keyward_api::Nullable;
use keyward_api::grant_requests::GrantRequest;
use keyward_api::grants::{IssuedGrant, RevocationQuery};
use keyward_api::routes::execute::EXECUTE;
use keyward_api::routes::grants::{ISSUE_GRANT, REVOKE_GRANT};
use keyward_sdk::GRANT_HEADER;
use reqwest::Method;
use serde::Serialize;

use crate::execute::{Answer, Execute};
use crate::reads::read_request;
use crate::reference::Reference;
use crate::runtime::block_on;
use crate::transport::{Repeat, Request, sensitive};
use crate::{Client, Error, Result, Secret};

/// The server's limit on `timeout_ms`.
const CALL_TIME_MAX: Duration = Duration::from_secs(60);

/// The terms of a new [`Grant`]. The server has a default for each.
#[derive(Clone, Debug, Default)]
pub struct GrantOptions {
    /// The permitted action.
    pub action: GrantAction,
    /// The declared purpose; by default the client's.
    pub purpose: Option<String>,
    /// The lifetime, in whole seconds from 1 to 3600.
    pub ttl: Option<Duration>,
    /// The number of uses, from 1 to 10,000.
    pub max_uses: Option<u32>,
}

/// The action that a [`Grant`] permits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum GrantAction {
    /// [`Grant::read`].
    #[default]
    Read,
    /// [`Client::execute`].
    Use,
}

/// A permission to use one secret for a limited time and number of uses.
///
/// It is bound to a key in the memory of the client that got it. Dropping it does not revoke it.
#[derive(Clone)]
pub struct Grant {
    client: Client,
    reference: Arc<Reference>,
    issued: Arc<IssuedGrant>,
}

impl Client {
    /// Gets a grant for `reference`.
    ///
    /// # Errors
    /// The server refuses the request or is unavailable.
    pub fn grant(&self, reference: &str, options: &GrantOptions) -> Result<Grant> {
        block_on(self.grant_async(reference, options))
    }

    /// Like [`Client::grant`].
    ///
    /// # Errors
    /// As [`Client::grant`].
    pub async fn grant_async(&self, reference: &str, options: &GrantOptions) -> Result<Grant> {
        let reference = Arc::new(Reference::parse(reference)?);
        let GrantOptions { action, purpose, ttl, max_uses } = options;
        let action = match action {
            GrantAction::Read => "read",
            GrantAction::Use => "use",
        };
        let body = GrantRequest {
            uri: reference.uri.clone(),
            action: Some(action.into()),
            purpose: purpose.clone().or_else(|| self.shared().settings.purpose.clone()),
            ttl_seconds: ttl.map(|ttl| ttl.as_secs()),
            // Null would mean any number.
            max_uses: max_uses.map_or(Nullable::Absent, |uses| Some(u64::from(uses)).into()),
            ..GrantRequest::default()
        };

        let request = Request { proves_key: true, ..Request::post(ISSUE_GRANT.declaration.path, &body)? };
        let shared = Arc::clone(self.shared());
        let (reply, _) = self.shared().runtime.change(async move { shared.issue(request).await }).await?;
        Ok(Grant { client: self.clone(), reference, issued: Arc::new(reply.body) })
    }

    /// Lets the server make a call with secrets. Slots and `capture` take references; `grants` are by slot name.
    ///
    /// The call is never made twice. The request's `timeout_ms`, if it has one, is added to the client's timeout.
    ///
    /// # Errors
    /// The server refuses the call or cannot complete it; see [`Error::outcome_unknown`]. An error status of the
    /// destination is an [`Answer`]. A dry run is a [`Configuration`](crate::ErrorKind::Configuration) error.
    pub fn execute(&self, request: Execute, grants: &[(&str, &Grant)]) -> Result<Answer> {
        block_on(self.execute_async(request, grants))
    }

    /// Like [`Client::execute`].
    ///
    /// # Errors
    /// As [`Client::execute`].
    pub async fn execute_async(&self, mut request: Execute, grants: &[(&str, &Grant)]) -> Result<Answer> {
        if request.dry_run {
            return Err(Error::configuration("a dry run has no answer: use `keyward egress test`"));
        }

        for slot in request.slots.values_mut() {
            slot.uri = Reference::parse(&slot.uri)?.uri;
        }

        let captured = request.capture.as_ref().map(|capture| Reference::parse(&capture.to)).transpose()?;
        if let (Some(capture), Some(reference)) = (&mut request.capture, &captured) {
            capture.to.clone_from(&reference.uri);
        }
        request.grants.extend(grants.iter().map(|(slot, grant)| ((*slot).to_owned(), grant.issued.handle.clone())));

        // A grant has its own purpose.
        if request.grants.is_empty() && request.purpose.is_none() {
            request.purpose.clone_from(&self.shared().settings.purpose);
        }

        let request = Request {
            repeat: Repeat::IfNotTaken,
            proves_key: !request.grants.is_empty(),
            extra_time: Duration::from_millis(request.timeout_ms.unwrap_or(0)).min(CALL_TIME_MAX),
            ..Request::post(EXECUTE.declaration.path, &request)?
        };
        self.write(captured, request).await
    }
}

impl Grant {
    /// The public id, `gr_…`.
    pub fn id(&self) -> &str {
        &self.issued.summary.grant_id
    }

    /// The URI of the secret.
    pub fn uri(&self) -> &str {
        &self.reference.uri
    }

    /// The thumbprint of the DPoP key to which the server bound the grant.
    pub fn key_thumbprint(&self) -> Option<&str> {
        self.issued.summary.cnf.as_ref()?.jkt.as_deref()
    }

    /// Reads the secret, which takes one use. Never cached.
    ///
    /// # Errors
    /// The grant has ended, or the server is unavailable; see [`Error::outcome_unknown`].
    pub fn read(&self) -> Result<Secret> {
        block_on(self.read_async())
    }

    /// Like [`Grant::read`].
    ///
    /// # Errors
    /// As [`Grant::read`].
    pub async fn read_async(&self) -> Result<Secret> {
        let mut request =
            Request { repeat: Repeat::IfNotTaken, proves_key: true, ..read_request(&self.reference, None)? };
        request.headers.insert(GRANT_HEADER, sensitive(self.issued.handle.expose(), "the grant's handle")?);
        Ok(Secret::new(Arc::clone(&self.reference), self.client.write(None, request).await?))
    }

    /// Ends the grant. Succeeds also if it has ended already.
    ///
    /// # Errors
    /// The server refuses the request or is unavailable.
    pub fn revoke(&self) -> Result<()> {
        block_on(self.revoke_async())
    }

    /// Like [`Grant::revoke`].
    ///
    /// # Errors
    /// As [`Grant::revoke`].
    pub async fn revoke_async(&self) -> Result<()> {
        let path = REVOKE_GRANT.at([self.id()], &RevocationQuery::default()).request.path();
        self.client.send(Request::new(Method::DELETE, path)).await
    }
}

impl fmt::Debug for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Grant").field("id", &self.id()).field("uri", &self.uri()).finish_non_exhaustive()
    }
}
