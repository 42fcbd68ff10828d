//! The sections of the console, and which of them a person can use.

use keyward_api::egress::RuleQuery;
use keyward_api::envelope::ListQuery;
use keyward_api::grants::GrantQuery;
use keyward_api::routes::backups::GET_BACKUP_STATUS;
use keyward_api::routes::cluster::{LIST_CLUSTER_MEMBERS, LIST_SEALS};
use keyward_api::routes::execute::LIST_EGRESS_RULES;
use keyward_api::routes::grants::LIST_GRANTS;
use keyward_api::routes::team::{ALLOW_ACCESS, LIST_ACCESS_ENTRIES, REPORT_ACCESS, SEARCH_DIRECTORY};
use keyward_api::routes::tenants::LIST_TENANTS;

use keyward_api::routes::audit::{CHECK_AUDIT_CHAINS, SEARCH_AUDIT};

use crate::context::Context;
use crate::pages::has_engine;

/// The most sections that are shown without headings.
const UNGROUPED_MAX: usize = 7;

/// A capability, and the path of a policy.
type Right = (&'static str, &'static str);

/// A section with the tabs that one person can use.
pub(crate) struct Entry {
    pub(crate) section: &'static Section,
    pub(crate) tabs: Vec<&'static Tab>,
}

impl Entry {
    pub(crate) fn home(&self) -> &'static str {
        self.tabs.first().map_or("", |tab| tab.page)
    }

    /// Whether it is the first of its group in a long navigation.
    pub(crate) fn has_heading(&self, all: &[Self]) -> bool {
        let first = all.iter().find(|entry| entry.section.group == self.section.group);
        let is_first = first.is_some_and(|first| first.section.label == self.section.label);
        is_first && all.len() > UNGROUPED_MAX && !self.section.group.is_empty()
    }
}

/// A subject of the main navigation.
pub(crate) struct Section {
    pub(crate) label: &'static str,
    /// The heading above it in a long navigation.
    pub(crate) group: &'static str,
    /// The path data of its icon, on a grid of 16.
    pub(crate) icon: &'static str,
    tabs: &'static [Tab],
    /// The beginnings of the names of its other pages.
    others: &'static [&'static str],
}

impl Section {
    pub(crate) fn contains(&self, page: &str) -> bool {
        self.has_tab(page) || self.others.iter().any(|other| page.starts_with(other))
    }

    pub(crate) fn has_tab(&self, page: &str) -> bool {
        self.tabs.iter().any(|tab| tab.page == page)
    }
}

/// A main page of a section.
pub(crate) struct Tab {
    pub(crate) label: &'static str,
    pub(crate) page: &'static str,
    /// Any of these makes it useful. A page without any shows everybody their own objects.
    rights: &'static [Right],
}

/// The navigation of this person on `page`. It protects nothing: the API decides about every call of a page.
pub(crate) async fn entries(context: &Context, page: &str) -> Vec<Entry> {
    let mut sections: Vec<&'static Section> = SECTIONS.iter().collect();

    // A tenant has mounts, but nothing else of the cluster.
    sections.push(if context.tenant().is_empty() { &CLUSTER } else { &MOUNTS });

    let wanted = rights_of(&sections);
    let answers = context.permits_each(&wanted).await;
    let held: Vec<Right> =
        wanted.into_iter().zip(answers).filter_map(|(right, is_held)| is_held.then_some(right)).collect();
    let uses_engine = !held.contains(&SEE_MOUNTS) && has_engine(context).await;
    let is_usable = |tab: &&Tab| {
        let is_permitted = tab.rights.is_empty() || tab.rights.iter().any(|right| held.contains(right));
        is_permitted || (matches!(tab.page, "engines" | "leases") && uses_engine)
    };

    let mut entries = Vec::new();
    for section in sections {
        let mut tabs = Vec::new();
        for tab in section.tabs {
            // Each question is recorded, so none is asked about the further tabs of another section.
            let is_visible = tabs.is_empty() || section.has_tab(page);
            if is_visible && is_usable(&tab) && (tab.page == page || is_in_use(context, tab.page).await) {
                tabs.push(tab);
            }
        }
        if !tabs.is_empty() {
            entries.push(Entry { section, tabs });
        }
    }
    entries
}

/// False if the page is of a feature that not every team uses, and would show this person nothing.
async fn is_in_use(context: &Context, page: &str) -> bool {
    match page {
        "egress" => {
            let query = RuleQuery { limit: Some(1), ..RuleQuery::default() };
            let listed = context.call(LIST_EGRESS_RULES.with(&query)).await;
            listed.map_or_else(|it| !it.is_absent(), |page| !page.lists.is_empty() || page.next.is_some())
        }
        "tenants" => {
            let listed = context.call(LIST_TENANTS.with(&ListQuery { after: None, limit: Some(1) })).await;
            !listed.is_err_and(|failure| failure.is_absent())
        }
        "grants" => {
            let administers = context.permits([("update", GRANTS), ("sudo", GRANTS)]).await == [true; 2];
            let query = GrantQuery { limit: Some(1), all: administers.then_some(true), ..GrantQuery::default() };
            let listed = context.call(LIST_GRANTS.with(&query)).await;
            listed.map_or_else(|it| !it.is_absent(), |page| !page.grants.is_empty() || page.next.is_some())
        }
        _ => true,
    }
}

/// The page after a login. Whoever looks after neither the server nor the team comes for secrets.
pub(crate) async fn first_page(context: &Context) -> &'static str {
    let duties = [SEE_MOUNTS, SEE_PEOPLE, SEE_RULES, ("update", SEARCH_AUDIT.declaration.path)];
    if context.permits(duties).await.contains(&true) { "today" } else { "secrets" }
}

fn rights_of(sections: &[&'static Section]) -> Vec<Right> {
    sections.iter().flat_map(|section| section.tabs).flat_map(|tab| tab.rights).copied().collect()
}

const fn tab(label: &'static str, page: &'static str, rights: &'static [Right]) -> Tab {
    Tab { label, page, rights }
}

const GRANTS: &str = "sys/authz/grants";
const SEE_MOUNTS: Right = ("read", "sys/mounts");
const SEE_RULES: Right = ("read", "sys/authz/policies");
const SEE_PEOPLE: Right = ("read", SEARCH_DIRECTORY.declaration.path);

const SEE_MEMBERS: Right = ("read", LIST_CLUSTER_MEMBERS.declaration.path);
const SEE_SEALS: Right = ("read", LIST_SEALS.declaration.path);

const CLUSTER: Section = Section {
    label: "Cluster",
    group: "Operations",
    icon: "M2 3h12v4H2zM2 9h12v4H2zM4.5 5h.5M4.5 11h.5",
    tabs: &[
        tab("Members", "cluster", &[SEE_MEMBERS, SEE_SEALS, ("read", "sys/metrics")]),
        tab("Backups", "backups", &[("read", GET_BACKUP_STATUS.declaration.path)]),
        tab("Mounts and stores", "mounts", &[SEE_MOUNTS]),
        tab("Tenants", "tenants", &[("list", LIST_TENANTS.declaration.path)]),
    ],
    others: &["mount"],
};
const MOUNTS: Section = Section { label: "Mounts", tabs: &[tab("Mounts", "mounts", &[SEE_MOUNTS])], ..CLUSTER };

const SECTIONS: &[Section] = &[
    Section {
        label: "Today",
        group: "",
        icon: "M2 8h3l2-5 2 10 2-5h3",
        tabs: &[tab("Today", "today", &[])],
        others: &[],
    },
    Section {
        label: "Secrets",
        group: "",
        icon: "M3 7h10v7H3zM5 7V5a3 3 0 0 1 6 0v2",
        tabs: &[
            tab("Applications and folders", "secrets", &[]),
            tab("Environments", "environments", &[]),
            tab("Egress rules", "egress", &[]),
        ],
        others: &["secret", "search"],
    },
    Section {
        label: "Engines",
        group: "Credentials",
        icon: "M3 4c0-2.7 10-2.7 10 0v8c0 2.7-10 2.7-10 0zM3 4c0 2.7 10 2.7 10 0M3 8c0 2.7 10 2.7 10 0",
        tabs: &[tab("Engines", "engines", &[SEE_MOUNTS])],
        others: &[],
    },
    Section {
        label: "Rotations",
        group: "Credentials",
        icon: "M13 9a5 5 0 1 1-1.5-4.5L13 6M13 2.5V6H9.5",
        tabs: &[tab("Rotations", "rotations", &[])],
        others: &["rotation"],
    },
    Section {
        label: "Grants",
        group: "Credentials",
        icon: "M2 4.5h12v7H2zM10 4.5v7",
        tabs: &[tab("Grants", "grants", &[])],
        others: &["grant"],
    },
    Section {
        label: "Leases",
        group: "Credentials",
        icon: "M8 2a6 6 0 1 0 0 12A6 6 0 0 0 8 2zM8 5v3l2 2",
        tabs: &[tab("Leases", "leases", &[SEE_MOUNTS, ("list", "sys/leases/lookup/"), ("sudo", "sys/leases")])],
        others: &["lease"],
    },
    Section {
        label: "People",
        group: "Team",
        icon: "M8 2a2.75 2.75 0 1 0 0 5.5A2.75 2.75 0 0 0 8 2zM2.5 14c0-5.3 11-5.3 11 0",
        tabs: &[
            tab("People", "people", &[SEE_PEOPLE, ("list", "identity/entity/name/")]),
            tab("Machines", "machines", &[SEE_PEOPLE]),
            tab("Review", "access-review", &[("read", REPORT_ACCESS.declaration.path)]),
            tab("Groups", "groups", &[("list", "identity/group/name/")]),
        ],
        others: &["person", "group"],
    },
    Section {
        label: "Access",
        group: "Team",
        icon: "M8 2l5 2v4c0 3-2 5-5 6-3-1-5-3-5-6V4z",
        tabs: &[
            tab(
                "Give access",
                "access",
                &[("update", ALLOW_ACCESS.declaration.path), ("read", LIST_ACCESS_ENTRIES.declaration.path)],
            ),
            tab("Policies", "policies", &[("list", "sys/policies/acl/")]),
            tab("Rules", "rules", &[SEE_RULES]),
            tab("Who can", "who-can", &[SEE_RULES]),
            tab("Why denied", "explain", &[SEE_RULES]),
            tab("Login methods", "auth-methods", &[("read", "sys/auth")]),
        ],
        others: &["policy", "rule", "auth-"],
    },
    Section {
        label: "Approvals",
        group: "Team",
        icon: "M2.5 2.5h11v11h-11zM5 8l2 2 4-4",
        tabs: &[tab("Inbox", "approvals", &[]), tab("Break-glass", "break-glass", &[])],
        others: &["approval", "break-glass"],
    },
    Section {
        label: "Incidents",
        group: "Operations",
        icon: "M8 2l6.5 11.5h-13zM8 6.5v3M8 11v.5",
        tabs: &[tab("Incidents", "incidents", &[("read", "sys/incidents"), ("update", "sys/incidents")])],
        others: &["incident"],
    },
    Section {
        label: "Reports",
        group: "Operations",
        icon: "M3 14V9M8 14V3M13 14V6",
        tabs: &[tab("Reports", "reports", &[])],
        others: &["report"],
    },
    Section {
        label: "Audit",
        group: "Operations",
        icon: "M3 2h10v12H3zM6 5.5h4M6 8h4M6 10.5h2",
        tabs: &[tab(
            "Audit",
            "audit",
            &[("update", SEARCH_AUDIT.declaration.path), ("read", CHECK_AUDIT_CHAINS.declaration.path)],
        )],
        others: &["audit"],
    },
];
