//! The rate of each caller on this node, by the generic cell rate algorithm.

use std::collections::HashMap;

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::state::NodeState;
use keyward_model::Id;
use parking_lot::Mutex;

/// The most callers of a tenant that are counted apart. Further ones share a rate.
const AUTHZEN_CALLERS_MAX: usize = 10_000;
const SECOND: i64 = 1_000_000_000;

#[derive(Default)]
struct Rates(Mutex<Callers>);

#[derive(Default)]
struct Callers {
    /// The time until which a caller's accepted evaluations have used up its rate.
    used_until: HashMap<Id, i64>,
    /// The last time that idle callers were removed.
    swept: i64,
}

impl NodeState for Rates {}

/// Counts evaluations against the caller's rate. A new token of the same entity or subject gives no new rate.
pub(crate) fn count(context: &Context<'_>, evaluations: usize) -> Result<(), Refusal> {
    let app = &context.worker.app;
    let session = context.session()?;
    let limits = (app.config.enforcement.authzen_rate_per_s, app.config.enforcement.authzen_burst);
    if limits.0 == 0 {
        return Ok(());
    }

    let named = session.token.entity.or_else(|| Some(session.token.external.as_ref()?.ids.subject));
    let caller = named.unwrap_or_else(|| Id(std::array::from_fn(|index| session.key[index])));
    let mut callers = app.state::<Rates>().0.lock();
    let Some(wait) = callers.count(caller, evaluations, limits, context.request.received.0) else { return Ok(()) };
    app.gate.rejected.rate.increment();
    Err(Refusal::TooMany(wait.unsigned_abs().div_ceil(SECOND.unsigned_abs())))
}

impl Callers {
    /// Returns the nanoseconds to wait, if the evaluations are refused.
    fn count(&mut self, caller: Id, evaluations: usize, (rate, burst): (u32, u32), now: i64) -> Option<i64> {
        if self.used_until.len() >= AUTHZEN_CALLERS_MAX && now.abs_diff(self.swept) >= SECOND.unsigned_abs() {
            self.used_until.retain(|_, until| *until > now);
            self.swept = now;
        }

        let has_room = self.used_until.len() < AUTHZEN_CALLERS_MAX || self.used_until.contains_key(&caller);
        let used_until = self.used_until.entry(if has_room { caller } else { Id::ZERO }).or_insert(now);
        let interval = SECOND / i64::from(rate);
        let window = interval * i64::from(burst.max(1));

        // A batch that is larger than the burst must pass, too.
        let cost = interval.saturating_mul(evaluations.try_into().unwrap_or(i64::MAX)).min(window);

        // A clock that was set back must not block the caller for longer than a burst.
        *used_until = now + (*used_until - now).clamp(0, window);
        let wait = *used_until - now + cost - window;
        if wait > 0 {
            return Some(wait);
        }
        *used_until += cost;
        None
    }
}
