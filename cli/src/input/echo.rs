//! Disables terminal echo before the prompt appears. Otherwise a script or password manager that responds immediately
//! would have its input echoed.

use std::fs::File;

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

/// The terminal and its previous settings, which are restored on drop.
pub(super) struct EchoGuard(Option<(File, Termios)>);

impl EchoGuard {
    /// Disables echo on the controlling terminal, if there is one.
    pub(super) fn begin() -> Self {
        let silenced = || {
            let terminal = File::open("/dev/tty").ok()?;
            let before = tcgetattr(&terminal).ok()?;
            let mut silent = before.clone();
            silent.local_modes.remove(LocalModes::ECHO);
            tcsetattr(&terminal, OptionalActions::Now, &silent).ok()?;
            Some((terminal, before))
        };
        Self(silenced())
    }
}

impl Drop for EchoGuard {
    fn drop(&mut self) {
        if let Some((terminal, before)) = &self.0 {
            // Ignore errors: the terminal may be closed.
            tcsetattr(terminal, OptionalActions::Now, before).ok();
        }
    }
}
