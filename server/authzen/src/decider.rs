//! The two profiles of a tenant's store, behind one interface.

use std::sync::Arc;

use keyward_cedar::Effect;
use keyward_cedar::generic::{Question, Store};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_model::event::{EventKind, EventOutcome};
use keyward_secrets::store::SearchPosition;
use tokio::task::yield_now;

use crate::answer::{Answer, Denial};
use crate::input::Role;
use crate::secrets::Secrets;
use crate::store;

/// The candidates of a search that are read and decided at a time.
pub(crate) const BATCH: usize = 50;
/// Other requests of the thread run after this many decisions.
const DECISIONS_PER_YIELD: usize = 10;

pub(crate) enum Decider<'a> {
    Keyward(Secrets<'a>),
    /// A store and its version.
    Generic(Arc<Store>, u64),
}

/// Some candidates of a search.
#[derive(Default)]
pub(crate) struct Candidates {
    /// Their ids, each with the position after it.
    pub(crate) ids: Vec<(String, SearchPosition)>,
    /// `None` at the end.
    pub(crate) next: Option<SearchPosition>,
}

impl<'a> Decider<'a> {
    pub(crate) async fn of(context: &'a Context<'a>) -> Result<Self, Refusal> {
        Ok(match store::cache::generic(context.worker).await? {
            Some((store, version)) => Self::Generic(store, version),
            None => Self::Keyward(Secrets::new(context)?),
        })
    }

    /// The version of the policies.
    pub(crate) fn version(&self) -> u64 {
        match self {
            Self::Keyward(secrets) => secrets.version(),
            Self::Generic(_, version) => *version,
        }
    }

    pub(crate) fn decide(&self, question: &Question<'_>) -> Result<Answer, Refusal> {
        let store = match self {
            Self::Keyward(secrets) => return secrets.decide(question),
            Self::Generic(store, _) => store,
        };
        let question = Question { context: question.context.filter(|_| store.reads_context()), ..*question };
        Ok(match store.decide(&question) {
            Ok(rules) => {
                let denial = (rules.effect != Effect::Permit).then(|| Denial::of(&rules));
                Answer { denial, rules: Some(rules), ..Answer::default() }
            }
            Err(why) => Denial::Schema(why).into(),
        })
    }

    /// The reason why a search can find nothing, if that is known without a candidate.
    pub(crate) fn obstacle(&self, searched: Role, question: &Question<'_>) -> Result<Option<Denial>, Refusal> {
        match self {
            Self::Keyward(secrets) => secrets.obstacle(searched, question),
            Self::Generic(..) => Ok(None),
        }
    }

    /// The candidates of a type that follow a position.
    pub(crate) fn candidates(&self, searched: Role, kind: &str, at: &SearchPosition) -> Result<Candidates, Refusal> {
        match self {
            Self::Keyward(secrets) => secrets.candidates(searched, kind, at),
            Self::Generic(store, _) => Ok(Candidates::of_sorted(store.ids(kind, at.name.as_deref()))),
        }
    }

    /// Whether a search shows the candidate in this question.
    pub(crate) fn finds(&self, searched: Role, question: &Question<'_>) -> Result<bool, Refusal> {
        if let (Self::Keyward(secrets), Role::Resource) = (self, searched)
            && !secrets.may_know(question)?
        {
            return Ok(false);
        }
        Ok(self.decide(question)?.permits())
    }
}

impl Candidates {
    /// The first ids of a sorted sequence, whose position is the id itself.
    pub(crate) fn of_sorted<'i>(ids: impl Iterator<Item = &'i str>) -> Self {
        let ids: Vec<_> = ids.take(BATCH).map(|id| (id.to_owned(), after(Some(id.to_owned())))).collect();
        Self { next: ids.get(BATCH - 1).map(|(_, at)| at.clone()), ids }
    }
}

/// A position outside of mounts; without a name, the start of every search.
pub(crate) const fn after(name: Option<String>) -> SearchPosition {
    SearchPosition { mount: String::new(), folder: String::new(), name }
}

/// Decides all items. A remote decision point gets their questions together, so `decide` may run again.
pub(crate) async fn each<I, T>(
    context: &Context<'_>,
    items: &[I],
    decide: impl Fn(&I) -> Result<T, Refusal>,
) -> Result<Vec<T>, Refusal> {
    let attempt = async || {
        let mut results = Vec::with_capacity(items.len());
        for item in items {
            results.push(decide(item)?);
            if results.len().is_multiple_of(DECISIONS_PER_YIELD) {
                yield_now().await;
            }
        }
        Ok(results)
    };
    context.worker.consult(context.request, attempt).await
}

/// Counts the questions about mounts that the tenant may not use, and records them as one denial.
pub(crate) async fn record_violations(context: &Context<'_>, count: usize) -> Result<(), Refusal> {
    if count == 0 {
        return Ok(());
    }
    context.worker.app.decisions.other_mounts.add(count);
    let recorded = {
        let mut audit = context.audit().borrow().clone();
        audit.kind = EventKind::TenantViolation;
        context.worker.record(&audit, EventOutcome::Deny, Some(Problem::TENANT_MOUNT_MISMATCH.code))
    };
    recorded.await.map(drop)
}
