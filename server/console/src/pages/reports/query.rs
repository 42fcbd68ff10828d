//! The kinds of reports, and their filters.
//!
//! A [`Query`] is read from the page's parameters. It gives the same report as a link, an API call and a command.

use keyward_api::reports::PeriodQuery;
use keyward_model::Timestamp;

use crate::call::Failure;
use crate::context::Context;
use crate::view::{Command, Link};

const DAY_S: i64 = 86_400;
/// The periods to choose from. Reads are counted by UTC day.
const PERIODS: [(&str, &str); 5] = [
    ("today", "Today (UTC)"),
    ("yesterday", "Yesterday and today (UTC)"),
    ("7d", "Last 7 days"),
    ("30d", "Last 30 days"),
    ("90d", "Last 90 days"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    ReadsByPrincipal,
    ReadsBySecret,
    Denied,
    BreakGlass,
    RotationsByOwner,
    RotationsBySecret,
    Stale,
    Unowned,
    Unread,
    Exposure,
    Certificates,
}

impl Kind {
    /// In the order of the tabs. The first of a name is its default grouping.
    const ALL: [Self; 11] = [
        Self::ReadsByPrincipal,
        Self::ReadsBySecret,
        Self::Denied,
        Self::BreakGlass,
        Self::Exposure,
        Self::RotationsByOwner,
        Self::RotationsBySecret,
        Self::Stale,
        Self::Unread,
        Self::Unowned,
        Self::Certificates,
    ];

    /// Its name in the API, its `by`, and its title.
    const fn names(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::ReadsByPrincipal => ("reads", "principal", "Reads by principal"),
            Self::ReadsBySecret => ("reads", "secret", "Reads by secret"),
            Self::Denied => ("denied", "", "Denied"),
            Self::BreakGlass => ("break-glass", "", "Break-glass"),
            Self::RotationsByOwner => ("rotations", "owner", "Rotations by owner"),
            Self::RotationsBySecret => ("rotations", "secret", "Rotations by secret"),
            Self::Stale => ("stale", "", "Stale"),
            Self::Unowned => ("unowned", "", "Unowned"),
            Self::Unread => ("unread", "", "Unread"),
            Self::Exposure => ("exposure", "", "Exposure"),
            Self::Certificates => ("certificates", "", "Certificates"),
        }
    }

    pub(super) const fn name(self) -> &'static str {
        self.names().0
    }

    pub(super) const fn by(self) -> &'static str {
        self.names().1
    }

    pub(super) const fn title(self) -> &'static str {
        self.names().2
    }

    pub(super) const fn purpose(self) -> &'static str {
        match self {
            Self::ReadsByPrincipal => "The people and programs that read secrets, the most reads first.",
            Self::ReadsBySecret => "The secrets that were read, the most reads first.",
            Self::Denied => "Requests that were denied, the most frequent first.",
            Self::BreakGlass => "Emergency accesses, with their review and the rotation that must follow.",
            Self::RotationsByOwner => "The state of rotation of each team's secrets.",
            Self::RotationsBySecret => "The state of rotation of each secret.",
            Self::Stale => "Values that have reached their maximum age, or that did not change in the period.",
            Self::Unowned => "Secrets without an owning team.",
            Self::Unread => "Secrets that existed for the whole period, and that nobody read in it.",
            Self::Exposure => "The versions that one principal read, and the checklist if its login has leaked.",
            Self::Certificates => "Issuers and certificates, first those that end without a replacement.",
        }
    }

    /// The advice for a report without rows.
    pub(super) const fn advice(self) -> &'static str {
        match self {
            Self::ReadsByPrincipal | Self::ReadsBySecret | Self::Exposure => {
                "No reads were counted. Try a longer period."
            }
            Self::Denied => "No denials were counted. Try a longer period.",
            Self::BreakGlass => "Nobody asked for emergency access. Try a longer period.",
            Self::RotationsByOwner | Self::RotationsBySecret => "Write a secret, then give it an owner and a schedule.",
            Self::Stale => "No value is too old. To find values without a maximum age, choose a period.",
            Self::Unowned => "No secret without an owner was found.",
            Self::Unread => "No unread secret is as old as the period. Try a shorter one.",
            Self::Certificates => "No PKI or SSH engine has a valid certificate that you may list.",
        }
    }

    const fn default_period(self) -> &'static str {
        match self {
            Self::Unread => "90d",
            Self::Stale | Self::Unowned | Self::Exposure | Self::Certificates => "",
            _ => "30d",
        }
    }

    /// Whether it has the filters for period and owner.
    pub(super) fn has_period(self) -> bool {
        !matches!(self, Self::Unowned | Self::Certificates)
    }

    pub(super) const fn has_principal(self) -> bool {
        matches!(self, Self::ReadsByPrincipal | Self::Denied | Self::BreakGlass | Self::Exposure | Self::Certificates)
    }
}

/// A report with its filters. Those that the report does not have are empty.
#[derive(Clone, Copy)]
pub(super) struct Query<'a> {
    pub(super) kind: Kind,
    /// As it was chosen; empty for the report's default.
    since: &'a str,
    pub(super) prefix: &'a str,
    pub(super) owner: &'a str,
    pub(super) principal: &'a str,
    now: Timestamp,
}

impl<'a> Query<'a> {
    pub(super) fn read(context: &'a Context) -> Result<Self, Failure> {
        let name = Some(context.typed("report")).filter(|name| !name.is_empty()).unwrap_or("reads");
        let by = context.typed("by");
        let principal = context.typed("principal");

        // The usual question about one path is who read it.
        let is_general = context.typed("report") == "reads" && context.typed("prefix").is_empty();
        let by = if by.is_empty() && is_general { "secret" } else { by };
        let is_asked = |kind: &Kind| kind.name() == name && (by.is_empty() || kind.by().is_empty() || kind.by() == by);
        let kind = Kind::ALL.into_iter().find(is_asked).ok_or_else(|| Failure::invalid("There is no such report."))?;

        // Only `exposure` has the secrets that one principal read.
        let kind = if kind == Kind::ReadsBySecret && !principal.is_empty() { Kind::Exposure } else { kind };
        let since = context.typed("since");
        let prefix = context.typed("prefix");
        let owner = context.typed("owner");
        Ok(Self { kind, since, prefix, owner, principal, now: context.now() }.for_kind(kind))
    }

    /// Another report with the same filters, as far as it has them.
    pub(super) fn for_kind(self, kind: Kind) -> Self {
        let keep = |has: bool, value| if has { value } else { "" };
        // A period of reads would turn "stale" and "unread" into other questions.
        let has_period = kind.has_period() && kind.default_period() == self.kind.default_period();
        Self {
            kind,
            since: keep(has_period, self.since),
            owner: keep(kind.has_period(), self.owner),
            principal: keep(kind.has_principal(), self.principal),
            ..self
        }
    }

    /// The exposure of a principal in the same period.
    pub(super) fn exposure(self, principal: &'a str) -> Self {
        Self { kind: Kind::Exposure, since: self.period(), principal, ..self }
    }

    /// Another report about one secret or folder.
    pub(super) fn of_prefix(self, kind: Kind, prefix: &'a str) -> Self {
        Self { prefix, ..self.for_kind(kind) }
    }

    /// Another report about one owner.
    pub(super) fn of_owner(self, kind: Kind, owner: &'a str) -> Self {
        Self { owner, ..self.for_kind(kind) }
    }

    fn period(&self) -> &'a str {
        if self.since.is_empty() { self.kind.default_period() } else { self.since }
    }

    /// The start of the period as the API takes it.
    fn start(&self) -> String {
        let date =
            |days: i64| self.now.plus_seconds(-days * DAY_S).rfc3339().chars().take("2000-01-01".len()).collect();
        match self.period() {
            "today" => date(0),
            "yesterday" => date(1),
            other => other.to_owned(),
        }
    }

    /// The value and label of each period, and whether it is the chosen one.
    pub(super) fn periods(&self) -> Vec<(&str, String, bool)> {
        let mut periods = match self.kind {
            Kind::Stale => vec![("", "Its maximum age".to_owned())],
            Kind::Exposure => vec![("", "All counted reads".to_owned())],
            _ => Vec::new(),
        };
        periods.extend(PERIODS.map(|(value, label)| (value, label.to_owned())));
        if periods.iter().all(|(value, _)| *value != self.period()) {
            let start = if self.period().contains('-') { "Since" } else { "Last" };
            periods.push((self.period(), format!("{start} {}", self.period())));
        }
        periods.into_iter().map(|(value, label)| (value, label, value == self.period())).collect()
    }

    /// The title and link of each report, and whether it is this one.
    pub(super) fn tabs(&self) -> Vec<(&'static str, Link, bool)> {
        let tab = |kind: Kind| (kind.title(), self.for_kind(kind).link("reports"), kind == self.kind);
        Kind::ALL.into_iter().map(tab).collect()
    }

    pub(super) fn link(&self, page: &str) -> Link {
        let link = Link::to(page).with("report", self.kind.name()).with("by", self.kind.by()).with("since", self.since);
        link.with("prefix", self.prefix).with("owner", self.owner).with("principal", self.principal)
    }

    /// The single requests behind the counts of one secret.
    pub(super) fn audit_link(&self) -> Option<Link> {
        let is_counted = matches!(self.kind, Kind::ReadsByPrincipal | Kind::ReadsBySecret | Kind::Denied);
        let is_secret = self.prefix.contains('/') && !self.prefix.ends_with('/');
        let link = Link::to("audit").with("secret", self.prefix).with("since", self.start());
        (is_counted && is_secret).then(|| if self.kind == Kind::Denied { link.with("denied", true) } else { link })
    }

    /// The filters as the API takes them, for the first `limit` rows.
    pub(super) fn filters(&self, limit: usize) -> PeriodQuery {
        let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        PeriodQuery {
            since: given(&self.start()),
            owner: given(self.owner),
            prefix: given(self.prefix),
            limit: Some(limit),
            after: None,
        }
    }

    pub(super) fn command(&self) -> Command {
        let command = Command::new("report").arg(self.kind.name()).flag("by", self.kind.by());
        let command = command.flag("since", self.start()).flag("owner", self.owner);
        match (self.kind, self.principal) {
            (Kind::Exposure, "") => command.arg("PRINCIPAL"),
            (Kind::Exposure, principal) => command.arg(principal),
            _ => command,
        }
        .arg(self.prefix)
    }
}
