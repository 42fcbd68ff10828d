//! The interface to the systems in which leased credentials exist.

use std::pin::Pin;

use keyward_core::error::Refusal;
use keyward_core::identity::token::ttl::{self, SECOND, TtlLimits};
use keyward_core::request::Reply;
use keyward_core::runtime::app::App;
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_model::Timestamp;
use parking_lot::{Mutex, MutexGuard};

use crate::lease::Lease;

/// The functions of one kind of credential. They run on the leader, on any API thread, and never during the pause
/// after a restore. The lease's mount exists, but may be closed or have another path by now.
#[derive(Debug)]
pub struct Backend {
    /// The name in lease rows, audit records and the `provider` label of metrics.
    pub name: &'static str,
    /// Returns the TTLs that hold for a renewal now. An error, such as for a deleted role, refuses the renewal.
    pub limits: fn(&Worker, &Lease) -> Result<Limits, Refusal>,
    /// Extends the credential until the given time. Returns that time, or an earlier one if the system grants less.
    pub renew: for<'a> fn(&'a Worker, &'a Lease, Timestamp) -> Reply<'a, Timestamp>,
    /// Removes the credential. Must succeed if it does not exist, or never did.
    pub revoke: for<'a> fn(&'a Worker, &'a Lease) -> Revocation<'a>,
    /// Set if the system cannot take a credential back. Returns the time until which it works, whatever its lease does.
    pub valid_until: Option<fn(&Lease) -> Timestamp>,
}

/// The future of [`Backend::revoke`].
pub type Revocation<'a> = Pin<Box<dyn Future<Output = Result<(), RevokeError>> + 'a>>;

/// The cause of a failed revocation. The text is shown to operators, and must contain no secret.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RevokeError {
    /// The system cannot be reached or refuses the login. All its leases wait for one backoff.
    Unreachable(String),
    /// The system refused to remove this credential. Only this lease waits.
    Refused(String),
    /// The credential is gone, but its sessions may remain, and no retry could tell. The lease ends with this warning.
    SessionsUnknown(String),
}

impl RevokeError {
    /// The text.
    pub fn cause(&self) -> &str {
        match self {
            Self::Unreachable(cause) | Self::Refused(cause) | Self::SessionsUnknown(cause) => cause,
        }
    }
}

/// The default and maximum TTL of a lease, in seconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// The TTL if none is requested.
    pub default_s: i64,
    /// The longest life, counted from the issue time.
    pub max_s: i64,
}

impl Limits {
    /// Combines a role's TTLs, where 0 means unset, with those of its mount.
    pub fn of(mount: &Mount, default_s: i64, max_s: i64) -> Self {
        Self {
            default_s: if default_s > 0 { default_s } else { mount.default_lease() },
            max_s: if max_s > 0 { max_s.min(mount.max_lease()) } else { mount.max_lease() },
        }
    }

    /// Returns the expiry for `requested_s` seconds from `now` (0: the default), and Vault's warning if it was capped.
    /// `None` if no time is left.
    pub(crate) fn grant(
        self,
        requested_s: i64,
        issued: Timestamp,
        now: Timestamp,
    ) -> Option<(Timestamp, Option<String>)> {
        let nanos = |seconds: i64| seconds.saturating_mul(SECOND);
        let limits = TtlLimits { default: nanos(self.default_s), max: nanos(self.max_s), explicit_max: 0, period: 0 };
        let granted = ttl::grant(&limits, nanos(requested_s), issued, now)?;
        Some((ttl::end(granted.ttl, 0, issued, now), granted.warning))
    }
}

/// The backends of a node.
#[derive(Default)]
struct Backends(Mutex<Vec<&'static Backend>>);

impl NodeState for Backends {
    fn is_shared() -> bool {
        true
    }
}

/// Adds backends to a node, before it serves.
pub fn install(app: &App, backends: &[&'static Backend]) {
    installed(app).extend(backends);
}

/// Returns the backend of a lease.
pub(crate) fn of(worker: &Worker, lease: &Lease) -> Result<&'static Backend, Refusal> {
    let found = installed(&worker.app).iter().copied().find(|backend| backend.name == lease.backend);
    found.ok_or_else(|| Refusal::unavailable(format!("this release knows no leases of kind `{}`", lease.backend)))
}

impl Lease {
    /// The time until which its credential works even if the lease is revoked; `None` if a revocation ends it, or it has
    /// expired.
    pub fn irrevocable_until(&self, worker: &Worker) -> Option<Timestamp> {
        let until = of(worker, self).ok()?.valid_until?(self);
        (worker.app.barrier.effective_now() < until).then_some(until)
    }
}

/// Whether the credentials of the backend with this name end only by expiry.
pub fn is_irrevocable(app: &App, name: &str) -> bool {
    installed(app).iter().any(|backend| backend.name == name && backend.valid_until.is_some())
}

/// The names of the node's backends.
pub(crate) fn names(app: &App) -> Vec<&'static str> {
    installed(app).iter().map(|backend| backend.name).collect()
}

fn installed(app: &App) -> MutexGuard<'_, Vec<&'static Backend>> {
    app.state::<Backends>().0.lock()
}
