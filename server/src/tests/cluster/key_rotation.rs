use keyward_cluster::jobs::key_rotation::*;

use crate::testing::{on_a_node, send_request};

#[test]
fn rotates_keyring_after_interval() {
    on_a_node(async |worker, clock| {
        let epoch = || worker.app.barrier.keyring().unwrap().active_epoch();
        let config = "sys/rotate/config";
        assert_eq!(send_request(worker, "root", "POST", config, r#"{"interval":"24h"}"#).await.0, 204);
        assert_eq!(send_request(worker, "root", "PUT", "secret/data/a", r#"{"data":{"k":"v"}}"#).await.0, 200);
        clock.advance(86_400);
        assert!(!turn(worker).await.unwrap());
        clock.advance(1);
        assert!(turn(worker).await.unwrap());
        assert_eq!(epoch(), 2);
        assert!(!turn(worker).await.unwrap(), "rotates only once");
        assert_eq!(send_request(worker, "root", "GET", "secret/data/a", "").await.1["data"]["data"]["k"], "v");

        assert_eq!(send_request(worker, "root", "POST", config, r#"{"enabled":false}"#).await.0, 204);
        clock.advance(10 * 86_400);
        assert!(!turn(worker).await.unwrap(), "rotation is disabled");
        assert_eq!(send_request(worker, "root", "POST", config, r#"{"enabled":true}"#).await.0, 204);
        assert!(turn(worker).await.unwrap());
        assert_eq!(epoch(), 3);
    });
}
