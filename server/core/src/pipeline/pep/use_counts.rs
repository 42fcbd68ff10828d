//! Tells a feature of every read and use of a declared resource.

use std::cell::RefCell;

use keyward_cedar::Action;
use keyward_model::event::EventKind;

use super::Permit;
use crate::audit::record::AuditContext;
use crate::identity::token::Session;
use crate::pipeline::credential::Ending;
use crate::pipeline::endpoint::ResourceAccess;
use crate::request::Request;
use crate::runtime::app::App;
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;
use crate::tables::mounts::Mount;

/// The mount, the name of the resource, and `read`, `use` or `issue_lease`.
pub type ResourceUse<'a> = (&'a Mount, &'a str, Action);

/// Receives each use whose handler has succeeded.
#[derive(Clone, Copy, Debug)]
pub struct UseObserver(pub fn(&Worker, &Session, &AuditContext, ResourceUse<'_>));

impl UseObserver {
    /// Installs the observer on a new node, before its first request.
    pub fn install(self, app: &App) {
        app.set_state(self);
    }
}

impl Default for UseObserver {
    fn default() -> Self {
        Self(|_, _, _, _| {})
    }
}

impl NodeState for UseObserver {
    fn is_shared() -> bool {
        true
    }
}

pub(super) fn count(worker: &Worker, request: &Request, permit: &Permit, audit: &RefCell<AuditContext>) {
    let route = permit.route();
    let role = route.endpoint.credential.filter(|it| matches!(it.ending, Ending::Expiry)).and_then(|it| it.role);
    let issue = role.map(|name| ResourceAccess { action: Action::IssueLease, name });
    let Some(access) = route.endpoint.audit.resource.or(issue) else { return };
    let audit = audit.borrow();

    // A handler that returns only public parts records a plain read.
    if matches!(access.action, Action::Read | Action::Use | Action::IssueLease)
        && (audit.kind != EventKind::SysRead || issue.is_some())
        && let Some((session, mount)) = permit.session().zip(route.mount.as_deref())
    {
        let name = (access.name)(route.captured(request));
        (worker.app.state::<UseObserver>().0)(worker, session, &audit, (mount, name, access.action));
    }
}
