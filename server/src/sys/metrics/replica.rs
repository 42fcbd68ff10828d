//! Metrics of a read replica. They are 0 on other nodes.

use keyward_core::runtime::app::App;
use keyward_core::runtime::replica::{Freshness, Moment, stale_max};

use super::Collector;

impl Collector {
    pub(super) fn replica(&mut self, app: &App) {
        let age_max = app.is_replica().then(|| stale_max(app));
        // Before its first read point, a replica's state counts as too old.
        let age = age_max.map(|age_max| app.state::<Freshness>().age(Moment::now(app)).unwrap_or(age_max));
        self.flag("replica", "Whether this node is a read replica", app.is_replica());
        let help = "Upper bound on the age of this replica's state";
        self.gauge("replica_age_seconds", help, age.unwrap_or_default().as_secs_f64());
        let help = "The age at which this replica stops responding from its own state";
        self.gauge("replica_age_max_seconds", help, age_max.unwrap_or_default().as_secs());
    }
}
