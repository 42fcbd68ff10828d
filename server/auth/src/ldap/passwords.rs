//! The passwords of logins, with which renewals bind. They are only in the leader's memory, so no backup has them.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use keyward_api::Hidden;
use keyward_core::runtime::app::App;
use keyward_core::runtime::shared_limit::Share;
use keyward_core::runtime::state::NodeState;
use keyward_model::{Id, Timestamp};

/// The most passwords on a node. Further users are renewed as after a restart.
const PASSWORDS_MAX: usize = 1 << 16;
/// The least time between two searches for expired passwords.
const SWEEP_INTERVAL_S: i64 = 60;

pub(super) struct Passwords {
    state: Mutex<State>,
    share: Share,
}

#[derive(Default)]
struct State {
    by_alias: HashMap<(Id, String), SavedPassword>,
    swept_s: i64,
}

#[derive(Clone)]
pub(super) struct SavedPassword {
    pub(super) password: Hidden,
    /// The servers of the login. No others get the password.
    pub(super) url: String,
    pub(super) expires: Timestamp,
    /// Whether the mount has no account of its own to search with.
    pub(super) is_needed: bool,
    /// The term of this leader. Under another leader, the user may have logged in with a new password.
    pub(super) term: u64,
}

impl Passwords {
    pub(super) fn get(app: &App, mount: Id, alias: &str, url: &str) -> Option<Hidden> {
        let state = app.state::<Self>().lock(app);
        let saved = state.by_alias.get(&(mount, alias.to_lowercase()))?;
        (saved.term == term(app) && saved.url == url).then(|| saved.password.clone())
    }

    pub(super) fn set(app: &App, mount: Id, alias: &str, saved: Option<SavedPassword>) {
        let (passwords, key) = (app.state::<Self>(), (mount, alias.to_lowercase()));
        let mut state = passwords.lock(app);
        state.by_alias.remove(&key);
        if let Some(saved) =
            saved.filter(|_| !app.barrier.is_sealed() && !passwords.share.is_full(state.by_alias.len()))
        {
            state.by_alias.insert(key, saved);
        }
    }

    fn lock(&self, app: &App) -> MutexGuard<'_, State> {
        let (mut state, now) = (self.state.lock().unwrap_or_else(PoisonError::into_inner), app.barrier.now());
        if (now.seconds() - state.swept_s).abs() >= SWEEP_INTERVAL_S {
            let term = term(app);
            state.by_alias.retain(|_, saved| now < saved.expires && saved.term == term);
            state.swept_s = now.seconds();
        }
        state
    }
}

pub(super) fn term(app: &App) -> u64 {
    app.barrier.node().leadership().borrow().term
}

impl NodeState for Passwords {
    fn new(app: &App) -> Self {
        Self { state: Mutex::default(), share: Share::new(app, "directory passwords", PASSWORDS_MAX) }
    }

    fn is_in_use(&self, app: &App) -> bool {
        self.lock(app).by_alias.values().any(|saved| saved.is_needed)
    }

    fn on_seal(&self) {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).by_alias.clear();
    }
}
