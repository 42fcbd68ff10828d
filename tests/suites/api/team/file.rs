//! The file of a large team.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use keyward_tests::client::Client;
use keyward_tests::server::Server;
use keyward_tests::suite;
use serde_json::{Value, json};

use super::data;

/// For each person, there are two machines and four entries. Ten people share a group.
fn company(people: usize) -> String {
    let lines = |count: usize, line: &dyn Fn(usize) -> String| (0..count).map(line).collect::<Vec<_>>().join("\n");
    let members = |group: usize| Vec::from_iter((0..10).map(|n| format!("person-{}", group * 10 + n)));
    format!(
        "[people]\n{}\n[machines]\n{}\n[groups]\n{}\n[access]\n{}\n[end]\n",
        lines(people, &|n| format!("person-{n} = {{}}")),
        lines(2 * people, &|n| format!("app-{n} = {{}}")),
        lines(people / 10, &|n| format!("team-{n} = {:?}", members(n))),
        lines(2 * people, &|n| format!(
            r#"app-{n} = [{{ read = "secret/{n}/prod" }}, {{ write = "secret/{n}/tmp/" }}]"#
        )),
    )
}

/// Plans a file within two seconds, while another client's reads do not wait for it.
fn plan(server: &Server, token: &str, file: &str) -> Value {
    let is_done = AtomicBool::new(false);
    let read = |mut reader: Client| {
        let mut longest = Duration::ZERO;
        while !is_done.load(Ordering::Relaxed) {
            let start = Instant::now();
            reader.get("secret/data/probe").expect(200);
            longest = longest.max(start.elapsed());
        }
        longest
    };

    std::thread::scope(|scope| {
        let reader = server.client().with_token(token);
        let reads = scope.spawn(move || read(reader));
        let start = Instant::now();
        let response = server.client().with_token(token).post("sys/team/plan", &json!({ "file": file }));
        let took = start.elapsed();
        is_done.store(true, Ordering::Relaxed);

        let longest = reads.join().unwrap();
        eprintln!("the plan took {took:?}, and the longest read {longest:?}");
        suite::assert_speed(took < Duration::from_secs(2) && longest < Duration::from_millis(100), (took, longest));
        data(response)["outcome"].take()
    })
}

#[test]
fn a_company_is_planned_in_two_seconds_and_applied_in_one_command() {
    let people = if suite::long() { 1000 } else { 100 };
    let file = company(people);

    // The log of a development server has no room for such a command.
    let folder = tempfile::tempdir().unwrap();
    let server = Server::durable(&folder.path().join("data"));
    let token = server.initialise();
    let mut root = server.client().with_token(&token);
    root.put("sys/mounts/secret", &json!({ "type": "kv-v2" })).expect(204);
    root.post("secret/data/probe", &json!({ "data": { "key": "value" } })).expect(200);

    // Members, groups, memberships and entries.
    let additions = 3 * people + people / 10 + people + 4 * people;
    assert_eq!(plan(&server, &token, &file)["added"].as_array().unwrap().len(), additions);
    data(root.post("sys/team/apply", &json!({ "file": file })));
    assert_eq!(plan(&server, &token, &file), json!({}));

    assert_eq!(plan(&server, &token, "[end]")["removed"].as_array().unwrap().len(), additions - people / 10);
    data(root.post("sys/team/apply", &json!({ "file": "[end]" })));
    assert_eq!(data(root.get("sys/access/entries"))["entries"], json!([]));
}
