//! Outgoing calls in a cluster: every node makes them, and none is sent twice.

use std::fs;
use std::thread;

use keyward_tests::cluster::Cluster;
use keyward_tests::target::Target;
use serde_json::{Value, json};

const URI: &str = "keyward+kv2://secret/key";
const VALUE: &str = "sk_live_51Hx9QzV8pLm3Nw7Rt";

#[test]
fn a_follower_calls_unless_the_call_needs_a_command() {
    let (mut cluster, target) = (Cluster::start_with(3, "egress.private_networks = ['127.0.0.1']"), Target::plain());
    let leader = cluster.await_leader(&[0, 1, 2]).0;
    let others = cluster.others(&[leader]);
    let mut client = cluster.client(others[0]);
    client.post("secret/data/key", &json!({ "data": { "value": VALUE } })).expect(200);
    let rule = json!({ "scheme": "http", "host": "127.0.0.1", "host_ip": true, "port": target.port(),
        "network": "private", "cidrs": ["127.0.0.1/32"], "placements": ["header:authorization"] });
    client.put("sys/egress/secret/key", &json!({ "rules": [rule] })).expect(200);
    let grant = client.post("grants", &json!({ "uri": URI, "action": "use", "max_uses": 3 })).expect(201).json();
    let call = |path: &str, (name, value): (&str, Value)| {
        let headers = [json!({ "name": "Authorization", "template": "{{slot:key}}" })];
        json!({ "connector": "http", "slots": { "key": { "uri": URI } }, name: value,
            "request": { "method": "POST", "url": target.url(path), "headers": headers } })
    };
    let (plain, counted) = (("purpose", json!("test")), ("grants", json!({ "key": grant["handle"] })));
    let capture = ("capture", json!({ "pointer": "/method", "to": "keyward+kv2://secret/captured#value" }));

    // Only the node that makes a call has its intent.
    let has_intent = |node: usize, id: &str| {
        let mut files = fs::read_dir(cluster.nodes[node].data.join("audit")).unwrap();
        files.any(|file| {
            let text = String::from_utf8_lossy(&fs::read(file.unwrap().path()).unwrap()).into_owned();
            text.lines().any(|line| line.contains(id) && line.contains("EGRESS_INTENT"))
        })
    };
    let key = [("Idempotency-Key", "0123456789abcdef-1")];
    for (member, headers, node) in
        [(&plain, &[][..], others[0]), (&counted, &[], leader), (&capture, &[], leader), (&plain, &key, leader)]
    {
        let answer = client.call_with("POST", "execute", headers, Some(&call("/echo", member.clone()))).expect(200);
        assert!(!answer.text().contains(VALUE) && target.last().header("authorization") == Some(VALUE));
        let id = answer.json()["execution_id"].as_str().unwrap().to_owned();
        assert_eq!((0..3).filter(|node| has_intent(*node, &id)).collect::<Vec<_>>(), [node], "{}", member.0);
    }
    assert_eq!(target.received().len(), 4);

    // The leader dies during two calls. The follower repeats the one with a key, which the next leader knows.
    let hanging = call("/hang", counted);
    thread::scope(|scope| {
        let requests = [&[][..], &[("Idempotency-Key", "0123456789abcdef-2")]].map(|headers| {
            let (mut client, hanging) = (cluster.client(others[0]), &hanging);
            scope.spawn(move || client.call_with("POST", "execute", headers, Some(hanging)).json())
        });
        cluster.wait("the calls have arrived", || (target.active() == 2).then_some(()));
        cluster.kill(leader);
        for problem in requests.map(|request| request.join().unwrap()) {
            let is_unknown = problem["detail"].as_str().is_some_and(|detail| detail.contains("not known"));
            assert!(is_unknown || problem["code"] == "ALREADY_DONE", "{problem}");
        }
    });
    cluster.await_leader(&others);
    let path = format!("grants/{}", grant["grant_id"].as_str().unwrap());
    let (shown, _) = cluster.wait("the grant is shown", || cluster.query(others[1], &path));
    assert_eq!((&shown["uses_remaining"], target.received().len()), (&json!(0), 6));
}
