//! The last refusals by policy, as a node remembers them: somebody may ask why.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keyward_model::{Id, Timestamp};
use keyward_policy::{Ask, Operation};

use super::id;
use super::why::{Look, Why};
use crate::audit::denial::{Matter, Outcome, Refused};
use crate::audit::references;
use crate::error::Refusal;
use crate::identity::token::Session;
use crate::request::Request;
use crate::request::question::Question;
use crate::runtime::app::App;
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;

/// Refusals that a node remembers.
pub const REFUSALS_MAX: usize = 4096;
/// Rules that are remembered of each: those that decided, and those that nearly permitted it.
const RULES_MAX: usize = 4;
/// Bytes of what is remembered of a rule or a hint.
const TEXT_BYTES_MAX: usize = 512;

/// See the module.
#[derive(Default)]
pub struct Refusals(Mutex<VecDeque<Arc<Refused>>>);

impl Refusals {
    /// Remembers one, and forgets the oldest if there are too many.
    fn note(&self, refused: Arc<Refused>) {
        let mut all = self.all();
        if all.len() >= REFUSALS_MAX {
            all.pop_front();
        }
        all.push_back(refused);
    }

    /// The one with this id.
    pub fn find(&self, id: &str) -> Option<Arc<Refused>> {
        self.all().iter().rev().find(|refused| refused.id == id).cloned()
    }

    /// Forgets all.
    pub fn clear(&self) {
        self.all().clear();
    }

    fn all(&self) -> MutexGuard<'_, VecDeque<Arc<Refused>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Refused {
    /// Whether it was this session that was refused, or another one of the same entity.
    pub fn is_of(&self, session: &Session) -> bool {
        self.token == session.key || (self.entity.is_some() && self.entity == session.token.entity)
    }

    /// What its caller may be told beside its id.
    pub fn hint(&self) -> Option<&str> {
        self.matter.as_ref().filter(|matter| matter.hinted)?.hint.as_deref()
    }
}

impl Worker {
    /// Remembers that a session was refused. `question` is `None` for what does not exist; `action`
    /// is what was to be done with it.
    pub fn note_refused(
        &self,
        session: &Session,
        request: &Request,
        action: Option<&'static str>,
        question: Option<&Question<'_>>,
    ) -> Arc<Refused> {
        self.remember(session, request, action, question, false)
    }

    /// The same for a secret that the request named by its id. A hint would show that the id exists, so only a caller who may
    /// read the metadata gets one.
    pub fn note_refused_by_id(&self, session: &Session, request: &Request, question: &Question<'_>) -> Arc<Refused> {
        self.remember(session, request, None, Some(question), true)
    }

    fn remember(
        &self,
        session: &Session,
        request: &Request,
        action: Option<&'static str>,
        question: Option<&Question<'_>>,
        by_id: bool,
    ) -> Arc<Refused> {
        let matter = question.and_then(|question| {
            // Without it the refusal stands all the same.
            let found = self.matter(session, request, question, by_id);
            found.inspect_err(|refusal| tracing::warn!(?refusal, "a refusal cannot be explained")).ok()
        });
        let refused = Arc::new(Refused {
            id: id(request.id, request.received),
            at: request.received,
            token: session.key,
            entity: session.token.entity,
            action: question.map_or(action, |question| Some(question.action.name())),
            matter,
        });
        self.app.state::<Refusals>().note(Arc::clone(&refused));
        refused
    }

    fn matter(
        &self,
        session: &Session,
        request: &Request,
        question: &Question<'_>,
        by_id: bool,
    ) -> Result<Matter, Refusal> {
        let why = self.why(session, Some(request), question, Look::Quick)?;
        let hint = why.hint(question).unwrap_or_else(|| {
            "an ACL policy permits it under conditions that do not hold: on parameters, or on wrapping".to_owned()
        });
        let near = why.rules.as_ref().filter(|_| why.outcome == Outcome::NotPermitted);
        let near = near.map_or(&[][..], |rules| &rules.near_misses).iter().take(RULES_MAX);
        Ok(Matter {
            uri: question.uri(self.tables()?.mounts.scheme_of(&question.mount)),
            purpose: question.purpose.map(str::to_owned),
            acl: (question.acl.0, question.acl.1.clone().into_owned()),
            outcome: if why.outcome == Outcome::Allowed { Outcome::NotPermitted } else { why.outcome },
            determining: determining(&why),
            near: near
                .map(|miss| (cut(&miss.id), miss.wants.iter().take(RULES_MAX).map(|text| cut(text)).collect()))
                .collect(),
            hint: Some(cut(&hint)),
            hinted: self.may_see(session, question)? || (!by_id && self.reaches(session, question)?),
            rules_version: self.tables()?.rules.version,
        })
    }

    /// Whether ACL policies permit what is asked: then only rules can stand in the way, and to say so tells nothing.
    fn reaches(&self, session: &Session, question: &Question<'_>) -> Result<bool, Refusal> {
        let (operation, path) = (question.acl.0, &*question.acl.1);
        Ok(self.rights(session)?.acl(&Ask { operation, path, parameters: Some(question), wrap_ttl: None }).allowed)
    }

    /// Whether a session may read the metadata of what a question is about, and so may know why it is refused.
    ///
    /// # Errors
    /// Sealed, or a row cannot be read.
    pub fn may_see(&self, session: &Session, question: &Question<'_>) -> Result<bool, Refusal> {
        let path = format!("{}/metadata/{}", question.mount, question.path);
        let operation = if path.ends_with('/') { Operation::List } else { Operation::Read };
        Ok(self.rights(session)?.permit(operation, &path))
    }
}

impl Question<'_> {
    /// The URI of what it is about, without key and version.
    fn uri(&self, scheme: &str) -> String {
        references::uri(&format!("{scheme}://"), &format!("{}/", self.mount), &self.path)
    }
}

fn determining(why: &Why) -> Vec<String> {
    why.determining()
        .into_iter()
        .filter(|(_, effect)| *effect == "forbid")
        .take(RULES_MAX)
        .map(|(id, _)| cut(id))
        .collect()
}

/// The beginning of a text, as much as is remembered.
fn cut(text: &str) -> String {
    let end = text.char_indices().map(|(at, c)| at + c.len_utf8()).take_while(|end| *end <= TEXT_BYTES_MAX).last();
    text.get(..end.unwrap_or(0)).unwrap_or_default().to_owned()
}

impl fmt::Debug for Refusals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Refusals(…)")
    }
}

impl NodeState for Refusals {
    fn new(_: &App) -> Self {
        Self::default()
    }

    fn on_seal(&self) {
        self.clear();
    }
}
