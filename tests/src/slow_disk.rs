//! Simulates slow flushes: `strace` delays the return of `fsync` and `fdatasync`, and of no other call.
//!
//! The data written and the results are unchanged. Needs `strace` and permission to trace.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::prerequisite;

/// Returns whether this machine can delay flushes, and records a skip if not.
pub fn available() -> bool {
    prerequisite::require("slow-disk", probe()).is_some()
}

fn probe() -> Result<(), String> {
    let probe = Duration::from_millis(200);
    let start = Instant::now();
    let output = command(Path::new("sync"), probe).arg("-d").arg(std::env::temp_dir().join(".")).output();
    let output = output.map_err(|error| format!("strace: {error}"))?;
    let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    match (output.status.success(), start.elapsed()) {
        (true, took) if took >= probe => Ok(()),
        (true, took) => Err(format!("strace added no delay: {took:?}")),
        (false, _) => Err(format!("strace: {stderr}")),
    }
}

/// Returns a command that runs `program` with each flush delayed by `flush`. The spawned process is the program itself.
pub fn command(program: &Path, flush: Duration) -> Command {
    let mut command = Command::new("strace");
    // The tracer is a grandchild (-D), so that the program is our child, and stops it at these calls only (--seccomp-bpf).
    command.args(["-D", "-f", "--seccomp-bpf", "-qq", "-o", "/dev/null", "-e", "trace=fsync,fdatasync"]);
    command.arg("-e").arg(format!("inject=fsync,fdatasync:delay_exit={}", flush.as_micros())).arg(program);
    command
}
