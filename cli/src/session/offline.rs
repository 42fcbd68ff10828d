//! Finds the offline copy of the login that a command will use, without a request.

use keyward_agent::run::{Login, OfflineCopy};

use super::Session;
use super::env::normalise;
use super::machine::AutoLogin;

impl Session {
    /// Whether `run` could start from its copy, and so must not wait long for silent nodes.
    pub(super) fn has_usable_copy(&self) -> bool {
        self.offline.as_ref().is_some_and(OfflineCopy::is_usable)
    }

    /// `None` for a login that can have no copy: a token in a variable or in another program's file, or a machine that
    /// is no AppRole.
    pub(crate) fn find_offline_copy(&self) -> Option<OfflineCopy> {
        let Self { env, global, .. } = self;
        if global.is_dry_run() || env.find("TOKEN").is_some() {
            return None;
        }
        let folder = env.offline_folder()?;
        let tenant = env.choose(global.namespace.as_deref(), "--namespace", "NAMESPACE").map(|found| found.value);
        let tenant = tenant.as_deref().unwrap_or_default();
        let addresses = self.login_addresses();

        let find = |name: &str| env.find(name);
        let is_machine = self.may_send_credentials()
            && Login::is_described(&find)
            && match self.auto_login {
                AutoLogin::Always => true,
                AutoLogin::WithoutStoredLogin => env.token(&addresses).ok()?.is_none(),
                AutoLogin::Never => false,
            };
        if !is_machine {
            let (offline, token) = env.offline_key(&addresses)?;
            return Some(OfflineCopy::of_person(&folder, &offline.key, token.expose(), offline.caller.until, tenant));
        }

        let mut nodes: Vec<_> = self.server().value.split(',').map(|node| normalise(node.trim())).collect();
        nodes.sort_unstable();
        OfflineCopy::of_machine(&folder, &find, &nodes.join(","), tenant)
    }
}
