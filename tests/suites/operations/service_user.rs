//! Commands that root runs on the files of a node that belongs to another user.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::PathBuf;
use std::process::Command;

use keyward_tests::server::{self, Server};
use keyward_tests::{prerequisite, suite};
use tempfile::TempDir;

const USER: u32 = 65534;
const ROOTS_KEY: &str = "[seal]\nkey_file = 'root.key'";

struct Node(TempDir);

impl Node {
    /// An empty data directory of [`USER`], beside a key that only root can read.
    fn new(settings: &str) -> Option<Self> {
        if !suite::is_root() {
            prerequisite::skip("root", "only root can act as another user");
            return None;
        }

        let node = Self(tempfile::tempdir_in("/tmp").unwrap());
        let config = format!("data = 'data'\n[listen]\naddress = '127.0.0.1:0'\ntls = 'plain'\n{settings}");
        fs::write(node.path("keyward.toml"), config).unwrap();
        fs::write(node.path("root.key"), format!("{}=\n", "A".repeat(43))).unwrap();
        fs::create_dir(node.path("data")).unwrap();
        chown(node.path("data"), Some(USER), Some(USER)).unwrap();
        for (name, mode) in [(".", 0o755), ("keyward.toml", 0o644), ("root.key", 0o600)] {
            node.chmod(name, mode);
        }
        Some(node)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn chmod(&self, name: &str, mode: u32) {
        fs::set_permissions(self.path(name), Permissions::from_mode(mode)).unwrap();
    }

    fn owner(&self, name: &str) -> u32 {
        self.path(name).metadata().unwrap().uid()
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(server::binary());
        command.env_clear().env("HOME", self.0.path()).current_dir(self.0.path());
        command.args(words).arg("-config=keyward.toml");
        command
    }

    fn start(&self) -> Server {
        Server::launch(&mut self.command(&["server"])).unwrap()
    }

    fn assert_check_fails(&self, expected: &str) {
        let done = self.command(&["server", "check-config"]).output().unwrap();
        let message = String::from_utf8_lossy(&done.stderr);
        assert!(!done.status.success() && message.contains(expected), "{done:?}");
    }
}

#[test]
fn check_config_refuses_a_key_that_only_root_can_read() {
    let Some(node) = Node::new(ROOTS_KEY) else { return };
    node.assert_check_fails("root.key: the server's user (uid 65534) cannot read it");
}

#[test]
fn check_config_refuses_a_backup_folder_that_only_root_can_write() {
    let Some(node) = Node::new("[backup]\ndestination = '/usr'") else { return };
    node.assert_check_fails("/usr: the server's user (uid 65534) cannot write it");
}

#[test]
fn doctor_names_a_configuration_that_only_root_can_read() {
    let Some(node) = Node::new("") else { return };
    let server = node.start();
    node.chmod("keyward.toml", 0o600);

    let done = node.command(&["doctor"]).env("KEYWARD_ADDR", &server.address).output().unwrap();
    assert!(String::from_utf8_lossy(&done.stdout).contains("keyward.toml: the server's user"), "{done:?}");
}

#[test]
fn server_and_repair_write_as_the_owner_of_the_data() {
    let Some(node) = Node::new("") else { return };
    let mut server = node.start();
    server.initialise();
    server.stop();

    let done = node.command(&["operator", "repair", "new-audit-stream"]).output().unwrap();
    assert!(done.status.success(), "{done:?}");
    assert_eq!(["data/state", "data/seal", "data/identity.json"].map(|name| node.owner(name)), [USER; 3]);
}

#[test]
fn server_that_needs_a_file_of_root_stays_root() {
    let Some(node) = Node::new(ROOTS_KEY) else { return };
    let _server = node.start();
    assert_eq!(node.owner("data/state"), 0);
}
