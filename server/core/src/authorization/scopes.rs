//! The limits that a token itself puts on its holder: its scopes, and a binding where the class of a secret needs one.
//!
//! A request for a missing scope is refused by [`Worker::check_scope`]. Lists, events and other queries leave out what
//! the scopes do not cover, through [`Rights::has_scope`].

use keyward_cedar::{Action, Attributes};
use keyward_node::config::BOUND_CLASS_DEFAULT;
use keyward_policy::AclRequest;

use super::decision::attributes;
use super::rights::Rights;
use super::secret::{Authorization, Change};
use crate::error::{Problem, Refusal};
use crate::identity::scopes::{Scope, Scopes};
use crate::identity::token::{Session, Token};
use crate::request::Request;
use crate::request::access::AccessRequest;
use crate::runtime::worker::Worker;

impl Worker {
    /// The scopes that limit a token; `None` if it has none, or they are not enforced.
    pub fn enforced_scopes(&self, token: &Token) -> Option<Scopes> {
        let enforcement = &self.app.config.enforcement;
        token.scopes.filter(|_| enforcement.enforce_scopes && !enforcement.shadow_scopes)
    }

    /// Checks that a session has one of the scopes `any_of`. In shadow mode a refusal is only recorded.
    ///
    /// # Errors
    /// `INSUFFICIENT_SCOPE`.
    pub fn check_scope(
        &self,
        session: &Session,
        request: &Request,
        any_of: Scopes,
        question: Option<&AccessRequest<'_>>,
    ) -> Result<(), Refusal> {
        let is_covered = session.token.scopes.is_none_or(|held| held.intersects(any_of));
        let is_enforced = self.app.config.enforcement.enforce_scopes;
        if is_covered || !is_enforced || self.shadow_scope_refusal(session, request, question) {
            return Ok(());
        }

        // Clients take a bare "permission denied" for a token that has ended, and log in again.
        let text = match any_of.names().as_slice() {
            [] => "insufficient scope: no scope covers this, so it needs a token without scopes".to_owned(),
            [name] => format!("insufficient scope: this needs the scope {name}"),
            names => format!("insufficient scope: this needs one of the scopes {}", names.join(", ")),
        };
        Err(Refusal::Described(Problem::INSUFFICIENT_SCOPE, text.into()))
    }

    /// [`Worker::check_scope`] for the action of a question.
    ///
    /// # Errors
    /// `INSUFFICIENT_SCOPE`.
    pub fn check_scope_of(
        &self,
        session: &Session,
        request: &Request,
        question: &AccessRequest<'_>,
    ) -> Result<(), Refusal> {
        self.check_scope(session, request, Scope::of_action(question.action).into(), Some(question))
    }

    /// The class from which this token gets no value, because it is not bound to a key.
    pub fn unbound_class_limit(&self, token: &Token) -> Option<u8> {
        let enforcement = &self.app.config.enforcement;
        let by_default = (enforcement.strict && token.external.is_some()).then_some(BOUND_CLASS_DEFAULT);
        enforcement.require_bound_tokens_class.or(by_default).filter(|_| token.binding.is_none())
    }

    /// Checks that a token may set a password, or invite somebody to set one. Where values need a bound token, the
    /// thief of an unbound one could otherwise log in anew with a key of their own.
    ///
    /// # Errors
    /// `BINDING_REQUIRED`.
    pub fn check_may_set_password(&self, session: &Session) -> Result<(), Refusal> {
        // The first root token is unbound, and must add the first people.
        if session.token.is_root() || self.unbound_class_limit(&session.token).is_none() {
            return Ok(());
        }

        let text = "on this server, setting a password or inviting somebody needs a token that is bound to a key";
        Err(Refusal::Described(Problem::BINDING_REQUIRED, text.into()))
    }

    /// Checks that a token may make a change that can widen access, by which its thief could get a login of their own.
    ///
    /// # Errors
    /// `BINDING_REQUIRED`.
    pub fn check_may_administer(&self, session: &Session) -> Result<(), Refusal> {
        let is_required = self.app.config.enforcement.require_bound_administration;
        // The first root token is unbound, and must set up the first logins.
        if !is_required || session.token.binding.is_some() || session.token.is_root() {
            return Ok(());
        }

        let text = "on this server, a change that can widen access needs a token that is bound to a key";
        Err(Refusal::Described(Problem::BINDING_REQUIRED, text.into()))
    }

    /// Checks that the token is bound if the secret's class needs that. Call it only after a permit, since the error
    /// reveals the class.
    ///
    /// # Errors
    /// `BINDING_REQUIRED`, or the secret's row cannot be read.
    pub fn check_binding(&self, session: &Session, question: &AccessRequest<'_>) -> Result<(), Refusal> {
        if self.lacks_binding(session, question, None)? { Err(binding_required()) } else { Ok(()) }
    }

    /// Whether the question needs a bound token, and this is none. `assumed` replaces the attributes of the secret.
    pub(super) fn lacks_binding(
        &self,
        session: &Session,
        question: &AccessRequest<'_>,
        assumed: Option<&Attributes>,
    ) -> Result<bool, Refusal> {
        let gets_value = matches!(
            question.action,
            Action::Read | Action::IssueLease | Action::RenewLease | Action::Use | Action::BreakGlass
        );
        let Some(limit) = self.unbound_class_limit(&session.token).filter(|_| gets_value) else { return Ok(false) };
        let tables = self.tables()?;
        let class = match assumed {
            Some(assumed) => assumed.classification,
            None => attributes(self, &tables.mounts, question)?.classification,
        };
        Ok(class >= limit && !question.is_uncovered(&tables.mounts))
    }
}

pub(super) fn binding_required() -> Refusal {
    Refusal::Described(Problem::BINDING_REQUIRED, "a secret of this class needs a token that is bound to a key".into())
}

impl Authorization<'_, Change> {
    /// Checks a change of the class. A token that gets no value of the old class must not lower it and then read.
    ///
    /// # Errors
    /// `BINDING_REQUIRED`.
    pub fn check_class_change(&self, old: u8, new: u8) -> Result<(), Refusal> {
        let limit = self.session().and_then(|session| self.worker().unbound_class_limit(&session.token));
        if new < old && limit.is_some_and(|limit| old >= limit) { Err(binding_required()) } else { Ok(()) }
    }
}

impl Rights<'_> {
    /// Whether the scopes cover an action.
    pub fn scopes_cover(&self, action: Action) -> bool {
        self.has_scope(Scope::of_action(action))
    }

    /// Whether the scopes cover the action on a secret that a request for this path performs, if there is one.
    pub(super) fn scopes_cover_path(&self, AclRequest { operation, path, .. }: &AclRequest<'_>) -> bool {
        self.scopes().is_none()
            || AccessRequest::from_path(self.mounts(), *operation, path).is_none_or(|it| self.scopes_cover(it.action))
    }
}
