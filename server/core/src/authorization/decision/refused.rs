//! Recent policy denials, cached on each node so that they can be explained later.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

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

/// Maximum number of denials cached on a node.
pub const REFUSALS_MAX: usize = 4096;
/// Maximum number of determining rules, and of near misses, stored per denial.
const RULES_MAX: usize = 4;
/// Maximum length in bytes of a stored rule text or hint.
const TEXT_BYTES_MAX: usize = 512;

/// The most recent policy denials of this node, oldest first.
#[derive(Default)]
pub struct Refusals(Mutex<VecDeque<Arc<Refused>>>);

impl Refusals {
    /// Adds a denial, evicting the oldest one if the cache is full.
    fn note(&self, refused: Arc<Refused>) {
        let mut all = self.all();
        if all.len() >= REFUSALS_MAX {
            all.pop_front();
        }
        all.push_back(refused);
    }

    /// Returns the denial with this decision id.
    pub fn find(&self, id: &str) -> Option<Arc<Refused>> {
        self.all().iter().rev().find(|refused| refused.id == id).cloned()
    }

    /// Removes all denials.
    pub fn clear(&self) {
        self.all().clear();
    }

    fn all(&self) -> MutexGuard<'_, VecDeque<Arc<Refused>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Refused {
    /// Whether the denied caller was this session or another session of the same entity.
    pub fn is_of(&self, session: &Session) -> bool {
        self.token == session.key || (self.entity.is_some() && self.entity == session.token.entity)
    }

    /// The hint, if the denied caller may see it.
    pub fn hint(&self) -> Option<&str> {
        self.matter.as_ref().filter(|matter| matter.hinted)?.hint.as_deref()
    }
}

impl Worker {
    /// Caches the denial of a session's request. `question` is `None` if the secret does not exist; `action` is the
    /// attempted action in that case.
    pub fn note_refused(
        &self,
        session: &Session,
        request: &Request,
        action: Option<&'static str>,
        question: Option<&Question<'_>>,
    ) -> Arc<Refused> {
        self.remember(session, request, action, question, false)
    }

    /// Like [`Worker::cache_denial`], for a secret that the request named by id. A hint would reveal that the id
    /// exists, so only a caller who may read the metadata gets one.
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
            // The request is denied even if the explanation fails.
            let found = self.matter(session, request, question, by_id);
            found.inspect_err(|refusal| tracing::warn!(?refusal, "cannot explain a denial")).ok()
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

    /// Whether ACL policies allow the request. If so, only rules can deny it, and saying so reveals nothing.
    fn reaches(&self, session: &Session, question: &Question<'_>) -> Result<bool, Refusal> {
        let (operation, path) = (question.acl.0, &*question.acl.1);
        Ok(self.rights(session)?.acl(&Ask { operation, path, parameters: Some(question), wrap_ttl: None }).allowed)
    }

    /// Whether a session may read the metadata of the question's secret, and so may learn the reason for a denial.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn may_see(&self, session: &Session, question: &Question<'_>) -> Result<bool, Refusal> {
        let path = format!("{}/metadata/{}", question.mount, question.path);
        let operation = if path.ends_with('/') { Operation::List } else { Operation::Read };
        Ok(self.rights(session)?.permit(operation, &path))
    }
}

impl Question<'_> {
    /// The URI of the secret, without key and version.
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

/// Truncates a text to [`TEXT_BYTES_MAX`] at a character boundary.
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
