//! The accessors of a [`Permit`].

use std::sync::Arc;

use keyward_policy::{KeysFilter, Operation};

use super::{Caller, Permit, Target};
use crate::identity::token::Session;
use crate::pipeline::endpoint::Call;
use crate::pipeline::grants::present::PendingWrite;
use crate::pipeline::route::Route;
use crate::request::evidence::Sender;
use crate::tables::mounts::Mount;

impl Permit {
    /// Creates a permit with no grant, limits or extra rights.
    pub(super) fn new(caller: Caller, target: Target) -> Self {
        Self {
            caller,
            target,
            replay_only: false,
            only_operation: None,
            grant: None,
            by_acl: false,
            sudo: false,
            pagination_limit: None,
            keys_filter: None,
            only_names: None,
        }
    }

    /// Whether the presented grant requires a write before the request proceeds.
    pub(super) fn has_pending_write(&self) -> bool {
        self.grant.as_ref().is_some_and(|grant| grant.pending_write != PendingWrite::None)
    }

    /// Whether the presented grant only gets its failure written, after which the request is refused.
    pub(super) fn has_failed_grant(&self) -> bool {
        self.grant.as_ref().is_some_and(|it| !matches!(it.pending_write, PendingWrite::None | PendingWrite::Use(..)))
    }

    /// Whether the request may write.
    pub fn writes(&self) -> bool {
        self.target.route.writes || self.has_pending_write()
    }

    /// The sender proof that accompanied the token.
    pub fn sender(&self) -> &Sender {
        &self.caller.sender
    }

    /// The caller's session, if a valid token was presented.
    pub fn session(&self) -> Option<&Arc<Session>> {
        self.caller.session.as_ref()
    }

    /// The mount that handles the request.
    pub fn mount(&self) -> Option<&Arc<Mount>> {
        self.target.route.mount.as_ref()
    }

    /// The request's route.
    pub fn route(&self) -> &Route {
        &self.target.route
    }

    /// The parsed call, if the request used an API other than Vault's.
    pub fn call(&self) -> Option<&dyn Call> {
        self.target.call.as_deref()
    }

    /// Whether an ACL policy allows the request, and not only a rule or a grant.
    pub fn is_by_acl(&self) -> bool {
        self.by_acl
    }

    /// `Create` or `Update` if the caller may do only one of them; `None` if both are allowed. The secret store checks
    /// it on write.
    pub fn only_operation(&self) -> Option<Operation> {
        self.only_operation
    }

    /// Whether the policy grants `sudo` on the path.
    pub fn sudo(&self) -> bool {
        self.sudo
    }

    /// For a listing: the page length that the policy sets.
    pub fn pagination_limit(&self) -> Option<u64> {
        self.pagination_limit
    }

    /// For a listing: the filter that its keys must pass.
    pub fn keys_filter(&self) -> Option<&KeysFilter> {
        self.keys_filter.as_deref()
    }
}
