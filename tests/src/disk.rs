//! A disk small enough to fill up: a tmpfs in its own mount namespace.
//!
//! A helper process holds the namespace open, so the disk outlives the servers that use it.

use std::fs::{self, File};
use std::io::{ErrorKind, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::{prerequisite, suite};

/// A file system of a given size. It is unmounted once this is dropped and no server uses it.
pub struct Disk {
    holder: Child,
    /// Whether `nsenter` must also enter a user namespace.
    user: bool,
    folder: PathBuf,
}

/// The time limit for shrinking a disk to its content.
const RESIZE_MAX: Duration = Duration::from_secs(120);

/// Mounts the disk, prints `mounted`, and holds the namespace until its standard input closes.
const HOLD: &str = r#"mount -t tmpfs -o "size=$1" keyward "$0" && echo mounted && exec cat"#;

impl Disk {
    /// Creates a disk of `mib` MiB, or records a skip if this machine cannot.
    pub fn of_mib(mib: u64) -> Option<Self> {
        Self::at(&suite::scratch_dir("disk"), mib)
    }

    /// As [`Disk::of_mib`], mounted on an existing directory.
    pub fn at(folder: &Path, mib: u64) -> Option<Self> {
        prerequisite::require("small-disk", Self::mount(folder, mib))
    }

    /// As [`Disk::at`], without a skip.
    ///
    /// # Errors
    /// The reason why this machine cannot.
    pub fn mount(folder: &Path, mib: u64) -> Result<Self, String> {
        // Resolve symlinks, so that the path is the same inside the namespace.
        let folder = &folder.canonicalize().map_err(|error| format!("{}: {error}", folder.display()))?;
        let mut why = String::new();
        for user in [true, false] {
            match Self::hold(folder, mib, user) {
                Ok(disk) => return Ok(disk),
                Err(output_text) => {
                    why += &format!("{}: {output_text}; ", if user { "a user namespace" } else { "as root" })
                }
            }
        }
        Err(why.trim_end_matches("; ").to_owned())
    }

    fn hold(folder: &Path, mib: u64, user: bool) -> Result<Self, String> {
        let mut unshare = Command::new("unshare");
        if user {
            unshare.args(["--user", "--map-root-user"]);
        }
        unshare.args(["--mount", "sh", "-c", HOLD]).arg(folder).arg(format!("{mib}m"));
        unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let holder = unshare.spawn().map_err(|error| format!("unshare: {error}"))?;
        let mut disk = Self { holder, user, folder: folder.to_owned() };
        let mut output_text = [0; 8];
        if disk.holder.stdout.as_mut().unwrap().read_exact(&mut output_text).is_ok() {
            fs::read_dir(disk.outside_path()).map_err(|error| format!("cannot list the mount: {error}"))?;
            let entered = disk.command(Path::new("true")).output().map_err(|error| format!("nsenter: {error}"))?;
            let output_text = String::from_utf8_lossy(&entered.stderr).trim().to_owned();
            return if entered.status.success() { Ok(disk) } else { Err(output_text) };
        }
        let mut output_text = String::new();
        disk.holder.stderr.as_mut().unwrap().read_to_string(&mut output_text).ok();
        Err(output_text.trim().to_owned())
    }

    /// The mount point, for processes started with [`Disk::command`].
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The path of the disk from outside the namespace.
    pub fn outside_path(&self) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.holder.id()));
        root.join(self.folder.strip_prefix("/").unwrap())
    }

    /// Returns a command that runs `program` in the disk's namespace. The spawned process is the program itself.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--target={}", self.holder.id()));
        if self.user {
            command.args(["--user", "--preserve-credentials"]);
        }
        command.arg("--mount").arg("--").arg(program);
        command
    }

    /// Fills the disk completely with one large file.
    pub fn fill(&self) {
        let mut ballast = File::create(self.ballast()).unwrap();
        let block = vec![1; 1 << 20];
        for size in [1 << 20, 4 << 10] {
            loop {
                match ballast.write_all(&block[..size]) {
                    Ok(()) => {}
                    Err(error) if error.kind() == ErrorKind::StorageFull => break,
                    Err(error) => panic!("{}: {error}", self.ballast().display()),
                }
            }
        }
    }

    /// Removes all free space atomically, so that no write can interleave.
    pub fn fill_at_once(&self) {
        // The resize fails if more was written since the usage was read.
        suite::wait_for("the disk shrinks", RESIZE_MAX, || self.resize(&format!("{}k", self.used_kib())).then_some(()));
    }

    /// Resizes the disk to `mib` MiB and removes the filler file.
    pub fn clear(&self, mib: u64) {
        assert!(self.resize(&format!("{mib}m")), "a larger disk was refused");
        match fs::remove_file(self.ballast()) {
            Err(error) if error.kind() != ErrorKind::NotFound => panic!("{}: {error}", self.ballast().display()),
            _ => {}
        }
    }

    fn ballast(&self) -> PathBuf {
        self.outside_path().join("ballast")
    }

    fn used_kib(&self) -> u64 {
        let mut df = self.command(Path::new("df"));
        let output = df.args(["-k", "--output=used"]).arg(&self.folder).output().unwrap();
        let output_text = String::from_utf8_lossy(&output.stdout).into_owned();
        output_text
            .lines()
            .nth(1)
            .and_then(|line| line.trim().parse().ok())
            .unwrap_or_else(|| panic!("df: {output_text}"))
    }

    fn resize(&self, size: &str) -> bool {
        let mut mount = self.command(Path::new("mount"));
        // Naming the device and type stops `mount` from repeating the existing options, some of which we may not set.
        mount.args(["-t", "tmpfs", "-o", &format!("remount,size={size}"), "keyward"]).arg(&self.folder);
        mount.stderr(Stdio::null());
        mount.status().unwrap().success()
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.holder.kill().ok();
        self.holder.wait().ok();
    }
}
