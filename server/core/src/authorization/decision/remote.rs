//! The remote decision point's part in a decision.

use keyward_cedar::Principal;
use keyward_node::config::PdpMode;

use super::Circumstances;
use crate::error::{Problem, Refusal};
use crate::request::Request;
use crate::request::access::AccessRequest;
use crate::runtime::worker::Worker;

impl Worker {
    /// Whether the remote decision point permits an access that local policies allow. True if none is enforced.
    ///
    /// # Errors
    /// It gives no answer.
    pub fn remote_permits(
        &self,
        _: &Request,
        _: &Principal,
        _: &AccessRequest<'_>,
        _: &Circumstances<'_>,
    ) -> Result<bool, Refusal> {
        let is_enforced = self.app.config.enforcement.effective_pdp_mode() == PdpMode::RemoteGuarded;
        if is_enforced { Err(Refusal::Problem(Problem::PDP_UNAVAILABLE)) } else { Ok(true) }
    }

    /// Runs `attempt` until the remote decision point has answered all of its questions.
    ///
    /// # Errors
    /// Those of `attempt`.
    pub async fn consult<T>(
        &self,
        _: &Request,
        mut attempt: impl AsyncFnMut() -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        attempt().await
    }
}
