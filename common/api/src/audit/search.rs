//! The response of `POST sys/audit-search`.

use serde::Deserialize;
use serde_json::Value;

/// The path of the search.
pub const PATH: &str = "sys/audit-search";

/// One page of records.
#[derive(Debug, Deserialize)]
pub struct Page {
    /// Newest first.
    pub records: Vec<Hit>,
    /// The `after` of the next page. Only `None` ends the search.
    pub next: Option<String>,
    /// The time to which the search has come back.
    pub reached: Option<String>,
    /// The members whose files begin within the period.
    pub beginnings: Vec<Remark>,
    /// When a member was last removed, with its files.
    pub member_removed: Option<String>,
    /// When the cluster was last restored from a backup.
    pub restored: Option<String>,
    /// The members that were not searched.
    pub missing: Vec<Remark>,
    /// The members whose files have damaged lines.
    pub damaged: Vec<Remark>,
    #[serde(default)]
    archive_failed: bool,
    /// The time until which some writes are in no file.
    pub writes_lost_until: Option<String>,
}

/// A record that was found.
#[derive(Debug, Deserialize)]
pub struct Hit {
    /// The member that recorded it.
    pub member: Option<String>,
    /// The record, as it is stored.
    pub record: Value,
}

/// A remark about the files of a member.
#[derive(Debug, Deserialize)]
pub struct Remark {
    /// `None` for a former member.
    pub name: Option<String>,
    #[serde(default)]
    cause: String,
    /// For a beginning: the time of the first record.
    #[serde(default)]
    pub time: String,
}

impl Remark {
    /// The member's name.
    pub fn member(&self) -> &str {
        self.name.as_deref().filter(|name| !name.is_empty()).unwrap_or("a node")
    }

    /// Why a missing member was not searched, as words that follow its name.
    pub fn why(&self) -> &'static str {
        match self.cause.as_str() {
            "busy" => "was busy with other searches",
            "unreadable" => "cannot read its audit files",
            _ => "did not answer",
        }
    }
}

impl Page {
    /// The faults because of which records may be missing.
    pub fn failures(&self) -> Vec<String> {
        let missing = self.missing.iter().map(|it| format!("the audit files of {} could not be searched", it.member()));
        let damaged = self.damaged.iter().map(|it| format!("the audit files of {} have damaged lines", it.member()));
        let archive = self.archive_failed.then(|| "the audit archive could not be read".to_owned());
        let lost = self.writes_lost_until.iter().map(|time| format!("no node has recorded some writes until {time}"));
        missing.chain(damaged).chain(archive).chain(lost).collect()
    }
}
