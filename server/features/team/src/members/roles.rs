//! The roles in a team. Each is an ACL policy, which is written on its first use and may be edited afterwards.

use keyward_core::error::Refusal;
use keyward_core::pipeline::team::{ADMIN_POLICY, AUDITOR_POLICY, PLANNER_POLICY};
use serde_json::json;

use crate::admin_policy;
use crate::steps::Steps;

const PLANNER_RULES: &str = r#"path "sys/team"      { capabilities = ["read"] }
path "sys/team/plan" { capabilities = ["update"] }
"#;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    Admin,
    Auditor,
    /// Exports the team, and plans a team file.
    Planner,
}

impl Role {
    pub(crate) const ALL: [Self; 3] = [Self::Admin, Self::Auditor, Self::Planner];

    /// Its key in a team file.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Admin => "admin",
            Self::Auditor => "auditor",
            Self::Planner => "planner",
        }
    }

    /// The words for somebody who has it.
    pub(crate) const fn holder(self) -> &'static str {
        match self {
            Self::Admin => "an administrator",
            Self::Auditor => "an auditor",
            Self::Planner => "a planner",
        }
    }

    pub(crate) const fn policy(self) -> &'static str {
        match self {
            Self::Admin => ADMIN_POLICY,
            Self::Auditor => AUDITOR_POLICY,
            Self::Planner => PLANNER_POLICY,
        }
    }

    pub(crate) fn is_among(self, policies: &[String]) -> bool {
        policies.iter().any(|policy| policy == self.policy())
    }

    /// Writes its policy, unless that exists.
    pub(crate) async fn write_policy(self, steps: &mut Steps<'_>) -> Result<(), Refusal> {
        let name = self.policy();
        if steps.context.worker.tables()?.policies.contains_key(name) {
            return Ok(());
        }

        let text = match self {
            Self::Admin => admin_policy::text(),
            Self::Auditor => include_str!("../auditor_policy.hcl").to_owned(),
            Self::Planner => PLANNER_RULES.to_owned(),
        };
        steps.post(&format!("sys/policies/acl/{name}"), &json!({ "policy": text })).await?;
        steps.notes.push(format!("wrote the policy `{name}`"));
        Ok(())
    }
}
