//! Trials of the version that a rotation is about to promote.

use keyward_api::error::Code;
use keyward_api::rotations::{LATEST, ReportStep};
use keyward_api::routes::rotations::REPORT_CANARY;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::IgnoredAny;

use crate::reads::read_request;
use crate::reference::Reference;
use crate::runtime::block_on;
use crate::transport::Request;
use crate::{Client, ErrorKind, Result, Secret};

/// The result of [`Client::canary`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Canary {
    /// The probe succeeded, and the server has counted that.
    Passed,
    /// The probe failed, and the server has counted that.
    Failed,
    /// No canary is running.
    None,
}

impl Client {
    /// Reads the alias `next` of `reference` without the cache, calls `probe` with it, and reports to the rotation
    /// whether that returned true.
    ///
    /// # Errors
    /// The read or the report is refused, or the server is unavailable.
    pub fn canary(&self, reference: &str, probe: impl FnOnce(Secret) -> bool) -> Result<Canary> {
        // The probe runs outside of `block_on`, since it may block on the client itself.
        let Some(secret) = block_on(self.read_next(reference))? else { return Ok(Canary::None) };
        let reference = Arc::clone(secret.reference());
        let has_passed = probe(secret);
        block_on(self.report_probe(&reference, has_passed))
    }

    /// Like [`Client::canary`], with a probe that is asynchronous too.
    ///
    /// # Errors
    /// As [`Client::canary`].
    pub async fn canary_async<F: Future<Output = bool>>(
        &self,
        reference: &str,
        probe: impl FnOnce(Secret) -> F,
    ) -> Result<Canary> {
        let Some(secret) = self.read_next(reference).await? else { return Ok(Canary::None) };
        let reference = Arc::clone(secret.reference());
        let has_passed = probe(secret).await;
        self.report_probe(&reference, has_passed).await
    }

    async fn read_next(&self, reference: &str) -> Result<Option<Secret>> {
        let reference = Arc::new(Reference::parse(reference)?.at_next()?);
        match self.send(read_request(&reference, self.shared().settings.purpose.as_deref())?).await {
            Ok(read) => Ok(Some(Secret::new(reference, read))),
            Err(error) if error.kind() == ErrorKind::NotFound && !error.has_code(Code::SECRET_KEY_NOT_FOUND) => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    async fn report_probe(&self, reference: &Reference, has_passed: bool) -> Result<Canary> {
        let report = ReportStep {
            uri: Some(String::from(&*reference.secret)),
            purpose: self.shared().settings.purpose.clone(),
            ok: Some(has_passed.into()),
            errors: Some((!has_passed).into()),
            ..ReportStep::default()
        };
        let request = Request::to_route(&REPORT_CANARY.at([LATEST], &report))?.with_key();
        match self.write::<BTreeMap<String, IgnoredAny>>(None, request).await {
            Err(error) if error.has_code(Code::ROTATION_NOT_FOUND) || error.has_code(Code::ROTATION_STATE_CONFLICT) => {
                Ok(Canary::None)
            }
            Err(error) if !error.has_code(Code::ALREADY_DONE) => Err(error),
            _ => Ok(if has_passed { Canary::Passed } else { Canary::Failed }),
        }
    }
}
