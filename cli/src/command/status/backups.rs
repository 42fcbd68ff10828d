//! What `status` shows of `sys/backups/status`.

use serde_json::Value;

use crate::output::{cell, duration};

/// Labels and values; none if the server did not tell.
pub(super) fn rows(status: &Value, is_paused: bool) -> Vec<(&'static str, String)> {
    if !status.is_object() {
        return Vec::new();
    }
    let part = |name: &str| status.get(name).filter(|part| part.is_object());
    let backup = part("last_backup").map(|last| {
        let mib = (last["bytes"].as_f64().unwrap_or_default() / 1_048_576.0).max(0.1);
        format!("{}, {mib:.1} MiB, {}", ago(last), if last["scheduled"] == true { "scheduled" } else { "manual" })
    });
    let mut rows = vec![("Last Backup", backup.unwrap_or_else(|| "never".into()))];
    rows.extend(part("schedule").map(|schedule| {
        let next = if is_paused {
            "after `keyward operator resume`".into()
        } else if status["overdue"] == true {
            "OVERDUE".into()
        } else {
            cell(&schedule["next"])
        };
        ("Next Backup", format!("{next}, to {}", cell(&schedule["destination"])))
    }));
    rows.extend(
        part("failure").map(|failure| ("Backup Failed", format!("{}: {}", ago(failure), cell(&failure["error"])))),
    );
    let rehearsal = part("last_rehearsal").map(|last| match last["seconds"].as_f64() {
        Some(seconds) if last["ok"] == true => format!("{}, {} entries in {seconds:.1} s", ago(last), last["entries"]),
        _ => format!("{}, FAILED: {}", ago(last), cell(&last["error"])),
    });
    rows.push(("Last Rehearsal", rehearsal.unwrap_or_else(|| "never".into())));
    rows
}

fn ago(event: &Value) -> String {
    match event["age_s"].as_u64().unwrap_or_default() {
        seconds @ ..60 => format!("{seconds}s ago"),
        seconds @ ..172_800 => format!("{} ago", duration(seconds - seconds % 60)),
        seconds => format!("{} days ago", seconds / 86_400),
    }
}
