//! The login of a job of GitHub Actions or GitLab CI.

use keyward_api::routes::team::CHANGE_MACHINE_BRANCH;
use keyward_api::team::NewMachine;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::names::Kind;
use keyward_core::pipeline::subject::auth_mount_name;
use keyward_wire::response::ApiResponse;
use serde_json::{Value, json};

use super::lines::Lines;
use super::{Login, check_word, create_entity, was_added};
use crate::members;
use crate::steps::{Steps, items};

/// Only those who may write to the repository cause these. `pull_request_target`, `workflow_run` and `issue_comment`
/// also have the default branch as their `ref`, but a stranger's pull request starts them.
const GITHUB_EVENTS: &[&str] = &["push", "workflow_dispatch", "schedule", "repository_dispatch"];
/// The pipeline of a merge request has its source branch as `ref`, but may run the code of its target as well.
const GITLAB_SOURCES: &[&str] = &["push", "web", "schedule", "api", "trigger", "pipeline", "parent_pipeline", "chat"];

#[derive(Clone, Copy)]
pub(super) enum System {
    GitHub,
    GitLab,
}

pub(super) async fn add(
    steps: &mut Steps<'_>,
    machine: &NewMachine,
    lines: &Lines,
    system: System,
    project: &str,
) -> Result<Login, Refusal> {
    let name = &machine.name;
    let (field, issuer, id_claim) = match system {
        System::GitHub => ("github", "https://token.actions.githubusercontent.com", "repository_id"),
        System::GitLab => ("gitlab", "https://gitlab.com", "project_id"),
    };
    let branch = branch_name(machine.branch.as_deref().unwrap_or("main"))?;
    check_word(field, project, "-._/")?;

    let is_url = matches!(project.rsplit_once('.'), Some((_, "git")))
        || match system {
            System::GitHub => project.split('/').count() > 2,
            System::GitLab => project.starts_with("gitlab.com/"),
        };
    if is_url || !project.contains('/') || project.split('/').any(str::is_empty) {
        return Err(Refusal::malformed(format!("`{field}` must be OWNER/NAME, without a host or `.git`")));
    }
    let Some(id) = machine.id.as_ref().and_then(|id| id.parse::<u64>().ok()).map(|id| id.to_string()) else {
        return Err(Refusal::malformed(format!(
            "`id` must be the number of `{project}`: a name can pass to another owner"
        )));
    };

    // The name is bound too, since a mistyped id is that of a stranger's project.
    let mut claims = match system {
        System::GitHub => json!({ id_claim: id, "repository": project }),
        System::GitLab => {
            json!({ id_claim: id, "project_path": project, "ref_type": "branch", "ref_protected": "true" })
        }
    };
    system.bind_branch(&mut claims, branch);

    // The roles of a mount share its aliases. In a common mount, a job of another branch would get this entity's rights.
    let mount = steps.enable("jwt", &machine.mount.clone().unwrap_or_else(|| format!("{field}-{name}"))).await?;
    let config = json!({
        "oidc_discovery_url": machine.issuer.as_deref().unwrap_or(issuer),
        "oidc_discovery_ca_pem": machine.issuer_ca.as_deref().unwrap_or_default(),
    });
    steps.post(&format!("{}config", mount.path), &config).await?;
    let entity = create_entity(steps, machine, &mount, &id).await?;
    let audiences: Vec<_> = [&lines.address].into_iter().chain(&machine.audience).collect();
    let role = json!({
        "role_type": "jwt",
        "user_claim": id_claim,
        "bound_audiences": audiences,
        "bound_claims": claims,
        // The token of a finished job ends soon. A running job renews its own, for as long as GitHub lets it run.
        "token_ttl": "10m",
        "token_max_ttl": "6h",
    });
    steps.post(&format!("{}role/{name}", mount.path), &role).await?;

    let path = auth_mount_name(&mount);
    let job = match system {
        System::GitHub => lines.github(path, name),
        System::GitLab => lines.gitlab(path, name),
    };
    let instructions = format!("# In a job of {project} {}:\n{job}", system.describe(&claims, branch));
    Ok(Login { entity, instructions, manifest: None })
}

pub(crate) async fn change_branch(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let wanted = context.input(&CHANGE_MACHINE_BRANCH)?;
    let branch = branch_name(&wanted.branch)?;
    let mut steps = Steps::begin(context).await?;
    let party = members::resolve(context.worker, Kind::Machine, name)?;

    // A role that was written by hand may serve other machines too.
    let no_job =
        || Refusal::malformed(format!("`{}` was not added as a GitHub or GitLab job, so it has no branch", party.name));
    if !was_added(context.worker, &party)? {
        return Err(no_job());
    }
    let login = party.logins.iter().find(|login| login.mount.type_name() == "jwt").ok_or_else(no_job)?;
    let folder = format!("{}role", login.mount.path);
    let path = match steps.list(&folder).await?.as_slice() {
        [only] => format!("{folder}/{only}"),
        _ => {
            return Err(Refusal::malformed(format!(
                "`{folder}` must have exactly one role, since each admits this machine"
            )));
        }
    };

    let role = steps.get(&path).await?;
    let mut claims = role["data"]["bound_claims"].clone();
    let system = match role["data"]["user_claim"].as_str() {
        Some("repository_id") => System::GitHub,
        Some("project_id") => System::GitLab,
        _ => return Err(no_job()),
    };
    system.bind_branch(&mut claims, branch);

    // A write resets the two types unless it names them.
    let change =
        json!({ "role_type": "jwt", "bound_claims_type": role["data"]["bound_claims_type"], "bound_claims": claims });
    steps.post(&path, &change).await?;
    steps.notes.push(format!("its jobs now log in only {}", system.describe(&claims, branch)));
    respond(&CHANGE_MACHINE_BRANCH, &members::result(&steps, party.id.ok_or_else(no_job)?)?)
}

impl System {
    /// The claim that says what started a job.
    const fn event_claim(self) -> &'static str {
        match self {
            Self::GitHub => "event_name",
            Self::GitLab => "pipeline_source",
        }
    }

    fn bind_branch(self, claims: &mut Value, branch: &str) {
        let (reference, events) = match self {
            Self::GitHub => (format!("refs/heads/{branch}"), GITHUB_EVENTS),
            Self::GitLab => (branch.to_owned(), GITLAB_SOURCES),
        };
        claims["ref"] = reference.into();

        // Release 0.18 bound only GitHub's `push`. Any other value is an administrator's choice, and stays.
        let bound = &mut claims[self.event_claim()];
        if bound.is_null() || (matches!(self, Self::GitHub) && *bound == "push") {
            *bound = json!(events);
        }
    }

    fn describe(self, claims: &Value, branch: &str) -> String {
        let bound = &claims[self.event_claim()];
        let events: Vec<_> = items(bound).iter().chain([bound]).filter_map(Value::as_str).collect();
        let noun = match self {
            Self::GitHub => "branch",
            Self::GitLab => "protected branch",
        };
        format!("on the {noun} {branch} ({})", events.join(", "))
    }
}

fn branch_name(given: &str) -> Result<&str, Refusal> {
    let branch = given.strip_prefix("refs/heads/").unwrap_or(given);
    check_word("branch", branch, "-._/")?;
    if branch.starts_with("refs/") {
        return Err(Refusal::malformed("`branch` must be a branch: for tags, write a role yourself"));
    }
    Ok(branch)
}
