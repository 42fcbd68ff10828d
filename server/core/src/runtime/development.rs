//! Whether a node is a development server. Only `--dev` makes it one; no setting and no request can.

use super::app::App;
use super::state::NodeState;

#[derive(Default)]
struct Development(bool);

impl NodeState for Development {
    fn is_shared() -> bool {
        true
    }
}

impl App {
    /// Sets whether this is a development server. Called once, before the first request.
    pub fn set_development(&self, is_development: bool) {
        self.set_state(Development(is_development));
    }

    /// Whether this is a development server.
    pub fn is_development(&self) -> bool {
        self.state::<Development>().0
    }
}
