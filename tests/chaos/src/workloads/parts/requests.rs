//! The choice of nodes, and requests that must succeed.

use std::time::{Duration, Instant};

use keyward_tests::suite;
use serde_json::{Value, json};

use crate::session::{CANARY, Outcome, Reply, Session};
use crate::workload::Context;
use crate::workloads::oracles::Span;

/// The time within which a cluster without faults must answer. A busy machine can cause an election at any time.
const ANSWER_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A node and its address.
pub(crate) type Target = (usize, String);

/// A request that can be sent to any node.
#[derive(Clone)]
pub(crate) struct Request {
    token: String,
    verb: &'static str,
    path: String,
    body: Option<Value>,
}

impl Request {
    /// A `null` body is not sent.
    pub(crate) fn new(token: &str, verb: &'static str, path: &str, body: Value) -> Self {
        Self { token: token.to_owned(), verb, path: path.to_owned(), body: Some(body).filter(|body| !body.is_null()) }
    }

    pub(crate) fn send(&self, session: &mut Session, target: &Target, headers: &[(&str, &str)]) -> Reply {
        session.call_at(target, &self.token, self.verb, &self.path, headers, self.body.as_ref())
    }

    /// Sends it to the node that is [`near`].
    pub(crate) fn send_near(&self, session: &mut Session) -> Reply {
        let target = near(session);
        self.send(session, &target, &[])
    }
}

/// Returns the client's own node, and sometimes another.
///
/// A client that chose freely would soon wait for a node that is cut off, and then nobody would change what that node knows.
pub(crate) fn near(session: &mut Session) -> Target {
    if session.rng.below(12) == 0 {
        return session.any_target();
    }
    let mut targets = session.targets();
    let own = u64::from(session.number).wrapping_add(session.round) % targets.len() as u64;
    targets.swap_remove(own as usize)
}

/// Sends a request with the root token to the node that is [`near`].
pub(crate) fn as_root(session: &mut Session, verb: &'static str, path: &str, body: Value) -> Reply {
    Request::new(&session.root(), verb, path, body).send_near(session)
}

/// Sends a POST to the node that is [`near`], and returns the body if it is [`accepted`].
pub(crate) fn post(session: &mut Session, token: &str, path: &str, body: Value) -> Option<Value> {
    let reply = Request::new(token, "POST", path, body).send_near(session);
    accepted(session, &reply)
}

/// Returns the span of a reply.
pub(crate) fn span(reply: &Reply) -> Span {
    Span::from(&reply.call)
}

/// Returns the body of a successful response.
pub(crate) fn success(reply: &Reply) -> Option<Value> {
    let response = reply.answer().filter(|response| response.status < 300)?;
    Some(response.text().parse().unwrap_or_default())
}

/// Like [`success`], for a request that the server has no reason to reject.
pub(crate) fn accepted(session: &Session, reply: &Reply) -> Option<Value> {
    let body = success(reply);
    if body.is_none() && reply.answer().is_some() {
        unexpected(session, reply);
    }
    body
}

/// Returns a text of a response.
pub(crate) fn text(body: &Value, pointer: &str) -> String {
    let text = body.pointer(pointer).and_then(Value::as_str);
    text.unwrap_or_else(|| panic!("a response lacks {pointer}")).to_owned()
}

/// Reports a response that no state of a correct server explains.
pub(crate) fn unexpected(session: &Session, reply: &Reply) {
    session.violation("responses", describe(reply));
}

/// Describes a reply. The body of a success is left out, because it can hold a secret.
fn describe(reply: &Reply) -> String {
    let result = match &reply.response {
        Some(response) if response.status >= 400 => format!("{} {}", response.status, response.text().trim()),
        Some(response) => format!("{} with a wrong body", response.status),
        None => reply.call.cause.clone().unwrap_or_default(),
    };
    format!("{} {} at node {} ({}) got {result}", reply.call.verb, reply.call.path, reply.call.node, span(reply))
}

/// Repeats `attempt` on a cluster without faults until it returns `Some`. Reports a violation if that takes too long.
pub(crate) fn insist<T>(
    session: &mut Session,
    what: &str,
    mut attempt: impl FnMut(&mut Session) -> Option<T>,
) -> Option<T> {
    let began = Instant::now();
    while began.elapsed() < ANSWER_MAX {
        if let Some(result) = attempt(session) {
            return Some(result);
        }
        suite::rest(RETRY_PAUSE);
    }
    session.violation("progress", format!("{what} still fails {ANSWER_MAX:?} after the faults were healed"));
    None
}

/// Sends a request with the root token until it is answered, see [`insist`].
pub(crate) fn ask(session: &mut Session, verb: &str, path: &str, body: Option<&Value>) -> Option<Reply> {
    let attempt = |session: &mut Session| Some(session.call(verb, path, body)).filter(|reply| reply.answer().is_some());
    insist(session, &format!("{verb} {path}"), attempt)
}

/// Makes a change of the setup with the root token, and returns the response.
///
/// After an attempt with an unknown outcome, a rejection counts as "already done", and the result is `null`.
pub(crate) fn prepare(session: &mut Session, path: &str, body: &Value) -> Value {
    let (began, mut may_be_done) = (Instant::now(), false);
    loop {
        let reply = session.call("POST", path, Some(body));
        match (success(&reply), reply.call.outcome) {
            (Some(body), _) => return body,
            (None, Outcome::Answered) if may_be_done => return Value::Null,
            (None, outcome) => {
                assert!(outcome != Outcome::Answered && began.elapsed() < ANSWER_MAX, "{}", describe(&reply));
                may_be_done |= outcome == Outcome::Unknown;
            }
        }
        suite::rest(RETRY_PAUSE);
    }
}

/// Writes the secret `name` with the canary as its value, and the policy `name`, which has `more` and permits reading it.
pub(crate) fn prepare_secret(session: &mut Session, name: &str, more: &str) {
    prepare(session, &format!("secret/data/{name}"), &json!({"data": {"value": CANARY}}));
    let policy = format!("path \"secret/data/{name}\" {{ capabilities = [\"read\"] }}\n{more}");
    prepare(session, &format!("sys/policies/acl/{name}"), &json!({"policy": policy}));
}

/// Whether no node's clock has been shifted.
pub(crate) fn has_steady_clock(context: &Context<'_>) -> bool {
    !context.faults.contains(&"clock")
}
