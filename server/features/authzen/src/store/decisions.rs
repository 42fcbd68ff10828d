//! Decisions of a generic store. Their cost depends on a tenant's policies, so they run on a blocking thread.

use std::sync::Arc;
use std::time::{Duration, Instant};

use keyward_cedar::Effect;
use keyward_cedar::generic::{Party, Question, Store};
use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::shared_limit::Permits;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::runtime::worker::Worker;
use tokio::task::spawn_blocking;

use crate::answer::{Answer, Denial};
use crate::decider::Item;
use crate::input::Object;

/// No further policy is evaluated for a batch after this time. The batch gets 503; a search that has advanced continues
/// on its next page.
const STORE_DECISION_TIME_MAX: Duration = Duration::from_secs(2);
/// The batches that are decided at once. Further ones wait.
const STORE_DECISIONS_MAX: usize = 2;

struct Threads(Permits);

impl FromApp for Threads {
    fn from_app(app: &App) -> Self {
        Self(Permits::new(app, "AuthZEN decisions", STORE_DECISIONS_MAX))
    }
}

impl NodeState for Threads {}

/// A question that can move to another thread.
struct OwnedQuestion {
    /// The type, id and properties of the subject, the action and the resource.
    parties: [(String, String, Option<Object>); 3],
    context: Option<Object>,
}

/// The answers to the first items: as many as there is time for.
pub(crate) async fn decide(worker: &Worker, store: &Arc<Store>, items: &[Item<'_>]) -> Result<Vec<Answer>, Refusal> {
    let permit = worker.app.state::<Threads>().0.acquire().await;
    let store = Arc::clone(store);
    let items: Vec<_> =
        items.iter().map(|item| item.clone().map(|question| OwnedQuestion::of(&question, &store))).collect();
    let answers = spawn_blocking(move || {
        let _permit = permit;
        let began = Instant::now();
        let mut answers = Vec::new();
        let is_late = || began.elapsed() >= STORE_DECISION_TIME_MAX;
        for item in items {
            let decided = item.and_then(|owned| store.decide_until(&owned.question(), &is_late));
            if is_late() {
                break;
            }
            answers.push(match decided {
                Ok(rules) => {
                    let denial = (rules.effect != Effect::Permit).then(|| Denial::of(&rules));
                    Answer { denial, rules: Some(rules), ..Answer::default() }
                }
                Err(why) => Denial::Schema(why).into(),
            });
        }

        answers
    });
    answers.await.map_err(Refusal::internal)
}

pub(crate) fn too_slow() -> Refusal {
    Refusal::unavailable("the store's policies take too long: ask less at once, or simplify them")
}

impl OwnedQuestion {
    fn of(question: &Question<'_>, store: &Store) -> Self {
        let parties = [question.subject, question.action, question.resource];
        Self {
            parties: parties.map(|party| (party.kind.to_owned(), party.id.to_owned(), party.properties.cloned())),
            context: if store.reads_context() { question.context.cloned() } else { None },
        }
    }

    fn question(&self) -> Question<'_> {
        let [subject, action, resource] =
            self.parties.each_ref().map(|(kind, id, properties)| Party { kind, id, properties: properties.as_ref() });
        Question { subject, action, resource, context: self.context.as_ref() }
    }
}
