//! The library that is preloaded into nodes (`preload/faults.c`), and the file that controls it.
//!
//! It sees the calls that go through the C library, which include all writes, flushes and wall-clock readings of a node.

mod undo;

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

const SOURCE: &str = include_str!("preload/faults.c");
/// The exit code of a node whose library could not do its work.
pub(crate) const LIBRARY_FAILED: i32 = 97;

/// The compiled library.
pub(crate) struct Library {
    folder: TempDir,
}

/// The fields of `struct control`, in order. The library counts in those from `Loads` on.
#[derive(Clone, Copy)]
pub(crate) enum Field {
    Harness,
    FirstIp,
    NodePort,
    ProxyPort,
    Proxied,
    ClockSeconds,
    FlushMs,
    FailingWrites,
    FailingFlushes,
    Undoing,
    Lying,
    Loads,
    Shifted,
    Delayed,
    Failed,
    Saved,
}

/// The control file of one node, and its undo files. They last across restarts.
pub(crate) struct Control {
    file: File,
    folder: TempDir,
}

impl Library {
    /// Compiles the library, and checks that `program` loads it.
    pub(crate) fn compile(program: &Path) -> Result<Self, String> {
        let library = Self { folder: tempfile::tempdir().map_err(|error| error.to_string())? };
        let source = library.folder.path().join("faults.c");
        fs::write(&source, SOURCE).map_err(|error| error.to_string())?;
        let mut compiler = Command::new("cc");
        compiler.args(["-O1", "-shared", "-fPIC", "-pthread", "-o"]).arg(library.path()).arg(source).arg("-ldl");
        let output = compiler.output().map_err(|error| format!("needs a C compiler: cc: {error}"))?;
        if !output.status.success() {
            return Err(format!("cc: {}", String::from_utf8_lossy(&output.stderr).trim()));
        }
        let control = Control::new();
        let environment = control.environment(&library, library.folder.path());
        Command::new(program).arg("--version").envs(environment).output().map_err(|error| error.to_string())?;
        if control.get(Field::Loads) == 0 {
            return Err("needs a dynamically linked binary, such as that of `cargo build --release`".to_owned());
        }
        Ok(library)
    }

    fn path(&self) -> PathBuf {
        self.folder.path().join("faults.so")
    }
}

impl Control {
    pub(crate) fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let file = File::create_new(folder.path().join("control")).unwrap();
        let control = Self { file, folder };
        control.set(Field::Saved, 0);
        control.set(Field::Harness, std::process::id().into());
        control
    }

    /// The variables of a node with the data directory `data`, which must have no symbolic link in its path.
    pub(crate) fn environment(&self, library: &Library, data: &Path) -> Vec<(String, String)> {
        let paths = [("LD_PRELOAD", library.path()), ("CHAOS_CONTROL", self.folder.path().into())];
        let paths = paths.into_iter().chain([("CHAOS_DATA", data.to_owned())]);
        paths.map(|(name, path)| (name.to_owned(), path.display().to_string())).collect()
    }

    pub(crate) fn set(&self, field: Field, value: i64) {
        self.file.write_all_at(&value.to_ne_bytes(), 8 * field as u64).unwrap();
    }

    pub(crate) fn get(&self, field: Field) -> i64 {
        let mut bytes = [0; 8];
        self.file.read_exact_at(&mut bytes, 8 * field as u64).unwrap();
        i64::from_ne_bytes(bytes)
    }

    /// Takes back the unflushed writes of a dead node: all, or with a seed some sectors of them. Returns their number.
    pub(crate) fn lose_unflushed(&self, data: &Path, torn: Option<u64>) -> usize {
        undo::directory(self.folder.path(), data, torn).unwrap()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs shell commands with the library, in a data directory.
    struct Shell {
        library: Library,
        control: Control,
        data: PathBuf,
        _folder: TempDir,
    }

    impl Shell {
        fn new() -> Self {
            let (library, folder) = (Library::compile(Path::new("dd")).unwrap(), tempfile::tempdir().unwrap());
            let (control, data) = (Control::new(), folder.path().canonicalize().unwrap());
            control.set(Field::Undoing, 1);
            Self { library, control, data, _folder: folder }
        }

        fn run(&self, script: &str) -> (bool, String) {
            let mut command = Command::new("sh");
            command.args(["-ec", script]).current_dir(&self.data);
            let output = command.envs(self.control.environment(&self.library, &self.data)).output().unwrap();
            (output.status.success(), String::from_utf8(output.stdout).unwrap())
        }

        fn read(&self, name: &str) -> String {
            fs::read_to_string(self.data.join(name)).unwrap()
        }
    }

    #[test]
    fn a_power_loss_keeps_exactly_the_flushed_writes() {
        let shell = Shell::new();
        let script = "printf durable | dd of=a conv=fsync; printf XX | dd of=a bs=1 seek=2 conv=notrunc
            printf more >> a; mv a renamed
            printf never | dd of=b
            printf truncated | dd of=c conv=fdatasync; truncate -s 3 c";
        assert!(shell.run(script).0);
        assert_eq!(shell.read("renamed"), "duXXblemore");
        assert_eq!(shell.control.lose_unflushed(&shell.data, None), 5);
        assert_eq!(["renamed", "b", "c"].map(|name| shell.read(name)), ["durable", "", "truncated"]);
        assert_eq!(shell.control.lose_unflushed(&shell.data, None), 0);
    }

    #[test]
    fn a_torn_write_keeps_whole_sectors_of_both_versions() {
        let shell = Shell::new();
        fs::write(shell.data.join("a"), "o".repeat(32 << 10)).unwrap();
        fs::write(shell.data.join("new"), "n".repeat(32 << 10)).unwrap();
        assert!(shell.run("dd if=new of=a bs=32k conv=notrunc").0);
        shell.control.lose_unflushed(&shell.data, Some(1));
        let text = shell.read("a");
        assert!(text.len() == 32 << 10 && text.contains('o') && text.contains('n'));
        assert!(text.as_bytes().chunks(512).all(|sector| sector.iter().all(|byte| *byte == sector[0])));
    }

    #[test]
    fn disks_fail_and_clocks_jump_on_request() {
        let shell = Shell::new();
        for field in [Field::FailingWrites, Field::FailingFlushes] {
            shell.control.set(field, 1);
            assert!(!shell.run("printf x | dd of=a conv=fsync").0);
            shell.control.set(field, 0);
        }
        assert!(shell.control.get(Field::Failed) >= 2 && shell.run("printf x | dd of=a conv=fsync").0);
        let seconds = || shell.run("date +%s").1.trim().parse::<i64>().unwrap();
        let before = seconds();
        shell.control.set(Field::ClockSeconds, 3600);
        assert!((3600..3700).contains(&(seconds() - before)));
    }
}
