//! The filters of a search: from the form, and as a link, a request and a command.

use keyward_api::audit::search::SearchRequest;
use keyward_model::Timestamp;
use serde_json::{Value, json};

use super::SEARCH;
use crate::context::Context;
use crate::view::{Command, Link};

const DAY_S: i64 = 86_400;

pub(super) const PERIODS: &[(&str, &str)] = &[
    ("1h", "Last hour"),
    ("24h", "Last 24 hours"),
    ("today", "Today (UTC)"),
    ("yesterday", "Yesterday (UTC)"),
    ("7d", "Last 7 days"),
    ("30d", "Last 30 days"),
    ("90d", "Last 90 days"),
];

pub(super) const ACTIONS: &[(&str, &str)] = &[
    ("read", "Read"),
    ("use", "Use in a call"),
    ("break_glass", "Break glass"),
    ("write", "Write"),
    ("promote", "Promote"),
    ("rotate", "Rotate"),
    ("delete", "Delete"),
    ("undelete", "Undelete"),
    ("destroy", "Destroy"),
    ("list", "List"),
    ("read_metadata", "Read metadata"),
    ("write_metadata", "Write metadata"),
    ("login", "Log in"),
    ("create", "Create a token"),
    ("revoke", "Revoke"),
    ("administer", "Administer"),
    ("lookup", "Look up a mount or own rights"),
    ("audit_read", "Search the audit log"),
    ("audit_resolve", "Look up a name"),
];

/// Empty texts match everything.
#[derive(Default)]
pub(super) struct Filters<'a> {
    /// A path with its mount, or a reference.
    pub(super) secret: &'a str,
    pub(super) action: &'a str,
    pub(super) denied: bool,
    /// Only gains and losses of rights.
    pub(super) rights: bool,
    /// One of [`PERIODS`]; empty if `since` or `until` is set.
    pub(super) period: &'a str,
    pub(super) since: &'a str,
    pub(super) until: &'a str,
    pub(super) accessor: &'a str,
    /// The id of an entity, or the hash of a token, as in the `subject` of a record.
    pub(super) subject: &'a str,
    /// Includes reads of settings and status even without any filter.
    all: bool,
    now: Timestamp,
}

impl<'a> Filters<'a> {
    pub(super) fn read(context: &'a Context) -> Self {
        let is_period = |text: &str| PERIODS.iter().any(|(period, _)| *period == text);
        let (period, since, until) = match (context.typed("period"), context.typed("since"), context.typed("until")) {
            (period, "", "") | (_, period, "") if is_period(period) => (period, "", ""),
            (since, "", "") => ("", since, ""),
            (_, since, until) => ("", since, until),
        };

        Self {
            secret: context.typed("secret").trim_start_matches('/'),
            action: context.typed("action"),
            denied: !matches!(context.typed("denied"), "" | "false" | "0"),
            rights: context.typed("rights") == "true",
            period,
            since,
            until,
            accessor: context.typed("accessor"),
            subject: context.typed("subject"),
            all: context.typed("all") == "true",
            now: context.now(),
        }
    }

    pub(super) fn of_secret(&self, secret: &'a str) -> Self {
        Self { secret, ..*self }
    }

    /// Whether records are chosen by their resolved names. A reference does not tell which folder it is in.
    pub(super) fn selects_by_name(&self) -> bool {
        !self.is_reference() && (self.secret.ends_with('/') || (self.rights && !self.secret.is_empty()))
    }

    pub(super) fn is_reference(&self) -> bool {
        self.secret.starts_with("rr1.")
    }

    pub(super) fn has_own_period(&self) -> bool {
        !self.since.is_empty() || !self.until.is_empty()
    }

    pub(super) fn has_more(&self) -> bool {
        self.has_own_period() || !self.accessor.is_empty() || !self.subject.is_empty()
    }

    /// The console's own requests would fill the page. Its lookups of the token have the action `read`.
    pub(super) fn skips_status(&self) -> bool {
        let is_broad = matches!(self.action, "" | "read") && [self.secret, self.accessor, self.subject] == [""; 3];
        is_broad && !self.all && !self.denied && !self.rights
    }

    pub(super) fn has_other_action(&self) -> bool {
        !self.action.is_empty() && ACTIONS.iter().all(|(action, _)| *action != self.action)
    }

    /// The start and end of the period, as the API and the command line take them.
    fn bounds(&self) -> (String, String) {
        let midnight = |days_ago: i64| {
            Timestamp(0).plus_seconds((self.now.seconds().div_euclid(DAY_S) - days_ago) * DAY_S).rfc3339()
        };

        let time = |text: &str| match text {
            "today" => midnight(0),
            "yesterday" => midnight(1),
            _ => text.to_owned(),
        };
        match self.period {
            "" => (time(self.since), time(self.until)),
            "yesterday" => (midnight(1), midnight(0)),
            period => (time(period), String::new()),
        }
    }

    pub(super) fn link(&self, page: &str) -> Link {
        Link::to(page)
            .with("secret", self.secret)
            .with("action", self.action)
            .with("denied", if self.denied { "true" } else { "" })
            .with("rights", if self.rights { "true" } else { "" })
            .with("period", self.period)
            .with("since", self.since)
            .with("until", self.until)
            .with("accessor", self.accessor)
            .with("subject", self.subject)
            .with("all", if self.all { "true" } else { "" })
    }

    /// The search without the references of the secret.
    pub(super) fn request(&self, after: &str) -> SearchRequest {
        let (since, until) = self.bounds();
        let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        SearchRequest {
            actions: given(self.action).map(|actions| actions.split(',').map(str::to_owned).collect()),
            since: given(&since),
            until: given(&until),
            accessor: given(self.accessor),
            subject: given(self.subject),
            after: given(after),
            denied: self.denied,
            rights: self.rights,
            skip_status: self.skips_status(),
            ..SearchRequest::default()
        }
    }

    pub(super) fn command(&self) -> Command {
        let (since, until) = self.bounds();

        // Only the API filters by subject.
        if !self.subject.is_empty() && self.secret.is_empty() {
            let fields = json!(self.request(""));
            let fields = fields.as_object().into_iter().flatten();
            return fields.fold(Command::new("write -format=json").arg(SEARCH), |command, (name, value)| {
                let text = match value {
                    Value::String(text) => text.as_str(),
                    // The actions are the only list here.
                    Value::Array(_) => self.action,
                    _ => "true",
                };
                command.arg(format!("{name}={text}"))
            });
        }

        let words = match (self.rights, self.denied) {
            (true, _) => "audit search -rights",
            (_, true) => "audit search -denied",
            _ => "audit search",
        };

        Command::new(words)
            .flag("secret", self.secret)
            .flag("action", self.action)
            .flag("token-accessor", self.accessor)
            .flag("since", since)
            .flag("until", until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yesterday_is_one_whole_day() {
        let now = Timestamp::parse_rfc3339("2026-03-01T09:30:00Z").unwrap();
        let request =
            Filters { secret: "kv/a", action: "read", period: "yesterday", now, ..Filters::default() }.request("");
        let since = "2026-02-28T00:00:00Z";
        let until = "2026-03-01T00:00:00Z";
        assert_eq!(json!(request), json!({ "actions": ["read"], "since": since, "until": until }));
    }

    #[test]
    fn a_search_for_all_reads_leaves_out_lookups_of_tokens() {
        assert!(Filters { action: "read", ..Filters::default() }.request("").skip_status);
        assert!(!Filters { action: "administer", ..Filters::default() }.skips_status());
    }
}
