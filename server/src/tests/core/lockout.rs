use keyward_core::pipeline::login::Logins;

use crate::testing::{on_a_node, send_request};

#[test]
fn non_login_request_counts_no_failure() {
    on_a_node(async |worker, _| {
        assert_eq!(send_request(worker, "root", "GET", "auth/token/lookup-self", "").await.0, 200);
        assert!(worker.app.state::<Logins>().failures.is_empty());
    });
}
