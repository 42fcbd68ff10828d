//! The caller's standing towards emergency accesses: which they see, and which they may answer.

use std::cell::RefCell;
use std::collections::HashMap;

use keyward_api::break_glass::Access;
use keyward_approvals::approver::BREAK_GLASS_PATH;
use keyward_approvals::rows::not_found;
use keyward_approvals::{Applied, Approvals, Person, Settings};
use keyward_core::error::Refusal;
use keyward_core::identity::token::Session;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::worker::Worker;
use keyward_model::SecretUri;
use keyward_model::event::Ulid;
use keyward_model::secret_uri::Form;
use keyward_policy::Operation;

use crate::emergency::{Emergency, Secret};
use crate::rows::{self, Page};
use crate::view;

/// The caller of a request about emergency accesses.
pub struct Viewer<'a> {
    context: &'a Context<'a>,
    pub(crate) person: Person,
    answers: Answers,
    /// The rules' decisions by URI.
    decided: RefCell<HashMap<String, bool>>,
}

/// The requests that a caller may approve, reject, close and review.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Answers {
    All,
    /// Those for secrets on which a rule lets the caller break glass.
    ByRule,
    None,
}

/// The conditions of a list.
#[derive(Clone, Copy, Debug, Default)]
pub struct Filter {
    /// Only accesses that are pending, active or not yet reviewed.
    pub is_open: bool,
    /// Only the caller's own.
    pub is_own: bool,
    /// The `next` of the previous page.
    pub after: Option<Ulid>,
}

impl<'a> Viewer<'a> {
    /// The caller of a request.
    ///
    /// # Errors
    /// The request has no valid token, or a row cannot be read.
    pub fn of(context: &'a Context<'a>) -> Result<Self, Refusal> {
        let person = Person::of(context)?;
        let answers = Answers::of(context.worker, context.session()?)?;
        Ok(Self { context, person, answers, decided: RefCell::default() })
    }

    /// Describes the access with this id.
    ///
    /// # Errors
    /// `APPROVAL_NOT_FOUND`, also if the caller may not see it.
    pub fn show(&self, name: &str) -> Result<Access, Refusal> {
        self.describe(&self.find(name)?)
    }

    /// Lists the accesses that the caller may see, newest first, and the `after` of the next page.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn list(&self, filter: Filter) -> Result<(Vec<Access>, Option<Ulid>), Refusal> {
        let Page { emergencies, next } = self.page(filter)?;
        Ok((emergencies.iter().map(|emergency| self.describe(emergency)).collect::<Result<_, _>>()?, next))
    }

    /// Describes an access that the caller may see.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn describe(&self, emergency: &Emergency) -> Result<Access, Refusal> {
        view::of(self.context.worker, emergency, self.is_requester(emergency)?)
    }

    /// Whether the caller requested or approved the access, or may answer it.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn sees(&self, emergency: &Emergency) -> Result<bool, Refusal> {
        let mut state = Applied::of(self.context.worker)?;
        for person in emergency.authors().iter().chain(emergency.approvals.0.iter().map(|approval| &approval.by)) {
            if person.is_same_caller(&mut state, &self.person)? {
                return Ok(true);
            }
        }
        self.may_answer(emergency)
    }

    pub(crate) fn page(&self, filter: Filter) -> Result<Page, Refusal> {
        let worker = self.context.worker;
        let Page { emergencies: all, next } = if filter.is_open {
            Page { emergencies: rows::open(&mut Applied::of(worker)?)?, next: None }
        } else {
            rows::page(worker, filter.after)?
        };

        let mut emergencies = Vec::new();
        for emergency in all.into_iter().filter(|emergency| !(filter.is_open && emergency.state.is_final())) {
            let is_shown = if filter.is_own { self.is_requester(&emergency)? } else { self.sees(&emergency)? };
            emergencies.extend(is_shown.then_some(emergency));
        }

        Ok(Page { emergencies, next })
    }

    /// The access with this id in its state now, if the caller may see it.
    pub(crate) fn find(&self, name: &str) -> Result<Emergency, Refusal> {
        let emergency = rows::find(&mut Applied::of(self.context.worker)?, name)?;
        if self.sees(&emergency)? { Ok(emergency) } else { Err(not_found()) }
    }

    pub(crate) fn is_requester(&self, emergency: &Emergency) -> Result<bool, Refusal> {
        emergency.requester.is_same_caller(&mut Applied::of(self.context.worker)?, &self.person)
    }

    /// Whether the caller has the right to answer. Independence and a second factor are checked separately.
    pub(crate) fn may_answer(&self, emergency: &Emergency) -> Result<bool, Refusal> {
        match self.answers {
            Answers::All => return Ok(true),
            Answers::None => return Ok(false),
            Answers::ByRule => {}
        }

        for secret in &emergency.secrets {
            let known = self.decided.borrow().get(&secret.uri).copied();
            let may = known.map_or_else(|| self.could_request(secret), Ok)?;
            self.decided.borrow_mut().insert(secret.uri.clone(), may);
            if !may {
                return Ok(false);
            }
        }

        Ok(true)
    }

    fn could_request(&self, secret: &Secret) -> Result<bool, Refusal> {
        let context = self.context;
        let uri = SecretUri::parse(&secret.uri, Form::Secret)?;
        context.worker.could_break_glass(context.session()?, Some(context.request.source), &uri)
    }

    pub(crate) fn context(&self) -> &'a Context<'a> {
        self.context
    }
}

impl Answers {
    pub(crate) fn of(worker: &Worker, session: &Session) -> Result<Self, Refusal> {
        let rights = worker.rights(session)?;
        Ok(if rights.allows(Operation::Update, BREAK_GLASS_PATH) {
            Self::All
        } else if rights.is_denied(Operation::Update, BREAK_GLASS_PATH) {
            Self::None
        } else if let Some(group) = Settings::of(worker)?.break_glass_approvers {
            let identity = worker.identity(session)?;
            let mut groups = identity.iter().flat_map(|identity| &identity.subject.groups);
            if groups.any(|own| own.name.eq_ignore_ascii_case(&group)) { Self::All } else { Self::None }
        } else {
            Self::ByRule
        })
    }
}

impl Emergency {
    /// The approvals of those who could still give them.
    pub(crate) fn entitled_approvals(&self, worker: &Worker) -> Result<Approvals, Refusal> {
        self.approvals.entitled(|person| self.is_approver(worker, person))
    }

    /// Whether `person` could answer it after a new login.
    pub(crate) fn is_approver(&self, worker: &Worker, person: &Person) -> Result<bool, Refusal> {
        let Some(session) = person.repeated_login(worker)? else { return Ok(false) };
        match Answers::of(worker, &session)? {
            Answers::All => return Ok(true),
            Answers::None => return Ok(false),
            Answers::ByRule => {}
        }

        for secret in &self.secrets {
            let uri = SecretUri::parse(&secret.uri, Form::Secret)?;
            if !worker.could_break_glass(&session, person.origin.source, &uri)? {
                return Ok(false);
            }
        }

        Ok(true)
    }
}
