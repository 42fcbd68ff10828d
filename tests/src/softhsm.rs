//! A PKCS#11 token of SoftHSM, and a library around SoftHSM's that misbehaves on request.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::{prerequisite, server, suite};

/// The label of the token.
pub const TOKEN: &str = "keyward";
/// The PIN of its user.
pub const PIN: &str = "pin-4711";
/// The label of its first key, an AES-256 key with the id `01`.
pub const KEY: &str = "seal";

const LIBRARIES: [&str; 2] = ["/usr/lib/softhsm/libsofthsm2.so", "/usr/lib64/pkcs11/libsofthsm2.so"];

/// A token in a temporary directory. A process finds it through `SOFTHSM2_CONF`.
pub struct SoftHsm {
    /// SoftHSM's library.
    pub library: PathBuf,
    folder: TempDir,
}

impl SoftHsm {
    /// Creates the token with [`KEY`] and the file `pin`, or records a skip if SoftHSM is not installed.
    pub fn start() -> Option<Self> {
        let library = LIBRARIES.iter().map(PathBuf::from).find(|file| file.exists());
        let library = prerequisite::find_program("softhsm2-util")
            .and_then(|_| prerequisite::find_program("pkcs11-tool"))
            .and_then(|_| library.ok_or_else(|| "libsofthsm2.so not found".to_owned()));
        let hsm = Self { library: prerequisite::require("softhsm", library)?, folder: tempfile::tempdir().unwrap() };
        fs::create_dir(hsm.file("tokens")).unwrap();
        let configuration = format!("directories.tokendir = {}\nlog.level = ERROR\n", hsm.file("tokens").display());
        fs::write(hsm.configuration(), configuration).unwrap();
        fs::write(hsm.file("pin"), format!("{PIN}\n")).unwrap();
        hsm.add_token(TOKEN);
        hsm.tool(&format!("--keygen --key-type AES:32 --label {KEY} --id 01 --sensitive --private"));
        Some(hsm)
    }

    /// Returns the path of a file beside the token.
    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Returns the value for `SOFTHSM2_CONF`.
    pub fn configuration(&self) -> PathBuf {
        self.file("softhsm2.conf")
    }

    /// Creates an empty token.
    pub fn add_token(&self, label: &str) {
        let arguments = ["--init-token", "--free", "--label", label, "--pin", PIN, "--so-pin", "12345678"];
        self.run(Command::new("softhsm2-util").args(arguments));
    }

    /// Runs `pkcs11-tool` as the user of [`TOKEN`].
    pub fn tool(&self, arguments: &str) {
        let mut command = Command::new("pkcs11-tool");
        command.arg("--module").arg(&self.library).args(["--token-label", TOKEN, "--login", "--pin", PIN]);
        self.run(command.args(arguments.split_whitespace()));
    }

    /// Takes the tokens away, or brings them back.
    pub fn set_connected(&self, is_connected: bool) {
        let (present, absent) = (self.file("tokens"), self.file("absent"));
        if is_connected { fs::rename(absent, present) } else { fs::rename(present, absent) }.unwrap();
    }

    /// Returns a `[seal.pkcs11]` section for servers that do not have `SOFTHSM2_CONF`: its `helper` sets that.
    pub fn section(&self) -> String {
        let (library, helper, pin) = (&self.library, self.file("helper"), self.file("pin"));
        let script =
            format!("#!/bin/sh\nSOFTHSM2_CONF={:?} exec {:?} \"$@\"\n", self.configuration(), server::binary());
        fs::write(&helper, script).unwrap();
        fs::set_permissions(&helper, Permissions::from_mode(0o755)).unwrap();
        format!(
            "[seal.pkcs11]\nlibrary = {library:?}\ntoken_label = {TOKEN:?}\nkey_label = {KEY:?}\n\
             pin_file = {pin:?}\nhelper = {helper:?}\n"
        )
    }

    /// Compiles `tests/pkcs11/faulty.c`, and returns the library. [`SoftHsm::set_fault`] controls it.
    pub fn faulty_library(&self) -> PathBuf {
        let library = self.file("faulty.so");
        let define = |name: &str, path: &Path| format!("-D{name}={path:?}");
        let mut command = Command::new("cc");
        command.args([define("REAL", &self.library), define("FOLDER", self.folder.path())]);
        self.run(
            command.args(["-shared", "-fPIC", "-o"]).arg(&library).arg(suite::data("pkcs11/faulty.c")).arg("-ldl"),
        );
        library
    }

    /// Selects one of the faults that `faulty.c` lists; none if it is empty.
    pub fn set_fault(&self, fault: &str) {
        fs::write(self.file("fault"), fault).unwrap();
    }

    /// Returns the process id of each attempt to log in through the faulty library.
    pub fn logins(&self) -> Vec<String> {
        fs::read_to_string(self.file("logins")).unwrap_or_default().lines().map(str::to_owned).collect()
    }

    fn run(&self, command: &mut Command) {
        let done = command.env("SOFTHSM2_CONF", self.configuration()).output().unwrap();
        assert!(done.status.success(), "{command:?}: {}", String::from_utf8_lossy(&done.stderr));
    }
}
