//! The pages, and their places in the navigation.

mod access;
mod approvals;
mod audit;
mod browse;
mod cluster;
mod incidents;
mod leases;
mod login;
mod manage;
mod reports;
mod rotations;
mod secret;
mod today;

pub use self::manage::forms;
use crate::context::Context;
use crate::routes::Route;

pub(crate) const ROUTES: &[&[Route]] = &[
    login::ROUTES,
    browse::ROUTES,
    secret::ROUTES,
    rotations::ROUTES,
    leases::ROUTES,
    approvals::ROUTES,
    incidents::ROUTES,
    access::ROUTES,
    reports::ROUTES,
    audit::ROUTES,
    today::ROUTES,
    cluster::ROUTES,
    manage::ROUTES,
];

/// An entry of the main navigation.
pub(crate) struct Section {
    pub(crate) label: &'static str,
    /// The path data of its icon, on a grid of 16.
    pub(crate) icon: &'static str,
    /// The label and name of its pages. Several are shown as tabs.
    pub(crate) tabs: &'static [(&'static str, &'static str)],
    /// The beginnings of the names of its other pages.
    others: &'static [&'static str],
}

impl Section {
    pub(crate) fn contains(&self, page: &str) -> bool {
        self.has_tab(page) || self.others.iter().any(|other| page.starts_with(other))
    }

    pub(crate) fn has_tab(&self, page: &str) -> bool {
        self.tabs.iter().any(|(_, name)| *name == page)
    }

    pub(crate) fn home(&self) -> &'static str {
        self.tabs.first().map_or("", |(_, name)| name)
    }
}

/// The main navigation. A tenant has mounts, but nothing else of the cluster.
pub(crate) fn sections(context: &Context) -> Vec<&'static Section> {
    SECTIONS.iter().chain([if context.tenant().is_empty() { &CLUSTER } else { &MOUNTS }]).collect()
}

const CLUSTER: Section = Section {
    label: "Cluster",
    icon: "M2 3h12v4H2zM2 9h12v4H2zM4.5 5h.5M4.5 11h.5",
    tabs: &[("Members", "cluster"), ("Backups", "backups"), ("Mounts and stores", "mounts"), ("Tenants", "tenants")],
    others: &["mount"],
};
const MOUNTS: Section = Section { label: "Mounts", tabs: &[("Mounts", "mounts")], ..CLUSTER };

const SECTIONS: &[Section] = &[
    Section { label: "Today", icon: "M2 8h3l2-5 2 10 2-5h3", tabs: &[("Today", "today")], others: &[] },
    Section {
        label: "Secrets",
        icon: "M3 7h10v7H3zM5 7V5a3 3 0 0 1 6 0v2",
        tabs: &[("Browse", "secrets"), ("Environments", "environments"), ("Egress rules", "egress")],
        others: &["secret", "search"],
    },
    Section {
        label: "Engines",
        icon: "M3 4c0-2.7 10-2.7 10 0v8c0 2.7-10 2.7-10 0zM3 4c0 2.7 10 2.7 10 0M3 8c0 2.7 10 2.7 10 0",
        tabs: &[("Engines", "engines")],
        others: &[],
    },
    Section {
        label: "Rotations",
        icon: "M13 9a5 5 0 1 1-1.5-4.5L13 6M13 2.5V6H9.5",
        tabs: &[("Rotations", "rotations")],
        others: &["rotation"],
    },
    Section {
        label: "Grants and leases",
        icon: "M8 2a6 6 0 1 0 0 12A6 6 0 0 0 8 2zM8 5v3l2 2",
        tabs: &[("Grants", "grants"), ("Leases", "leases")],
        others: &["grant", "lease"],
    },
    Section {
        label: "Approvals",
        icon: "M2.5 2.5h11v11h-11zM5 8l2 2 4-4",
        tabs: &[("Inbox", "approvals"), ("Break-glass", "break-glass")],
        others: &["approval", "break-glass"],
    },
    Section {
        label: "Incidents",
        icon: "M8 2l6.5 11.5h-13zM8 6.5v3M8 11v.5",
        tabs: &[("Incidents", "incidents")],
        others: &["incident"],
    },
    Section {
        label: "Access",
        icon: "M8 2l5 2v4c0 3-2 5-5 6-3-1-5-3-5-6V4z",
        tabs: &[
            ("Policies", "policies"),
            ("Rules", "rules"),
            ("Who can", "who-can"),
            ("Why denied", "explain"),
            ("Login methods", "auth-methods"),
            ("Entities", "entities"),
            ("Groups", "groups"),
        ],
        others: &["policy", "rule", "auth-", "entity", "group"],
    },
    Section { label: "Reports", icon: "M3 14V9M8 14V3M13 14V6", tabs: &[("Reports", "reports")], others: &["report"] },
    Section {
        label: "Audit",
        icon: "M3 2h10v12H3zM6 5.5h4M6 8h4M6 10.5h2",
        tabs: &[("Audit", "audit")],
        others: &["audit"],
    },
];
