//! The passwords with which renewals bind. A renewal by accessor cannot open the one in the token's row, so the leader
//! also keeps them in memory.

use std::collections::HashMap;

use keyward_api::Hidden;
use keyward_core::identity::token::ttl::SECOND;
use keyward_core::pipeline::login::settings::Kind;
use keyward_core::runtime::app::App;
use keyward_core::runtime::shared_limit::Share;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_core::tables::mounts::Mount;
use keyward_model::{Id, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use super::config::Config;

/// The most passwords on a node. The renewals of further users need their token.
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

/// The input of a login.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Credential {
    /// As it was typed, because some attributes are compared with their letter case.
    pub(super) name: String,
    pub(super) password: Hidden,
    /// The servers of the login. No others get the password.
    pub(super) url: String,
}

struct SavedPassword {
    credential: Credential,
    /// Older tokens may have come from another password.
    since: Timestamp,
    expires: Timestamp,
    /// The term of this leader. Under another leader, the user may have logged in with a new password.
    term: u64,
}

impl Passwords {
    /// The credential for a token that was created at `created`.
    pub(super) fn get(app: &App, mount: Id, alias: &str, created: Timestamp) -> Option<Credential> {
        let state = app.state::<Self>().lock(app);
        let saved = state.by_alias.get(&(mount, alias.to_lowercase()))?;

        // A token from before a change of the password must not be renewed with the new one.
        if saved.term != term(app) || created < saved.since {
            return None;
        }
        Some(saved.credential.clone())
    }

    /// Keeps the credential of a token for the longest time until its next renewal.
    pub(super) fn set(
        app: &App,
        mount: &Mount,
        config: &Config,
        alias: &str,
        credential: Credential,
        created: Timestamp,
    ) {
        let passwords = app.state::<Self>();
        let key = (mount.id, alias.to_lowercase());
        let mut state = passwords.lock(app);

        let same = state.by_alias.remove(&key).filter(|saved| saved.credential.password == credential.password);
        let since = same.map_or(created, |saved| saved.since.min(created));
        let expires = app.barrier.now().plus_seconds(config.token.bounds(mount).max / SECOND);

        // A seal clears the passwords, and a login that ends after it must not add one.
        let is_renewable = config.token.kind.resolve(mount.token_type.as_deref()) != Kind::Batch;
        if is_renewable && !app.barrier.is_sealed() && !passwords.share.is_full(state.by_alias.len()) {
            state.by_alias.insert(key, SavedPassword { credential, since, expires, term: term(app) });
        }
    }

    fn lock(&self, app: &App) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        let now = app.barrier.now();
        if (now.seconds() - state.swept_s).abs() >= SWEEP_INTERVAL_S {
            let term = term(app);
            state.by_alias.retain(|_, saved| now < saved.expires && saved.term == term);
            state.swept_s = now.seconds();
        }
        state
    }
}

fn term(app: &App) -> u64 {
    app.barrier.node().leadership().borrow().term
}

impl FromApp for Passwords {
    fn from_app(app: &App) -> Self {
        Self { state: Mutex::default(), share: Share::new(app, "directory passwords", PASSWORDS_MAX) }
    }
}

impl NodeState for Passwords {
    fn on_seal(&self) {
        self.state.lock().by_alias.clear();
    }
}
