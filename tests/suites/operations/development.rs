//! A development server within the default limits of a container.

use std::fs;
use std::path::Path;
use std::time::Duration;

use keyward_tests::disk::Disk;
use keyward_tests::server::{self, Server};
use keyward_tests::suite;

#[test]
fn oldest_audit_file_goes_before_the_memory_is_full() {
    let Some(disk) = Disk::at(Path::new("/dev/shm"), 32) else { return };
    let mut command = disk.command(server::binary());
    command.args(["server", "--dev", "--dev-root-token-id=root", "--dev-listen-address=127.0.0.1:0"]);
    let server = Server::launch(&mut command).unwrap();
    let first_in = |folder: &Path| fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).min().unwrap();
    let oldest = first_in(&first_in(&disk.outside_path()).join("audit"));

    let mut client = server.client();
    client.post("secret/data/app", &serde_json::json!({ "data": { "a": "b" } })).expect(200);
    for _ in 0..8000 {
        client.get("secret/data/app").expect(200);
    }

    suite::wait_for("the removal of the oldest audit file", Duration::from_secs(60), || {
        (!oldest.exists()).then_some(())
    });
}
