//! The login of a job of GitHub Actions or GitLab CI.

use std::sync::Arc;

use keyward_api::routes::team::CHANGE_MACHINE_BRANCH;
use keyward_api::team::NewMachine;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::names::Kind;
use keyward_core::pipeline::subject::auth_mount_name;
use keyward_core::tables::mounts::Mount;
use keyward_wire::response::ApiResponse;
use serde_json::{Value, json};

use super::lines::Lines;
use super::{Login, check_word, create_entity, was_added};
use crate::members;
use crate::steps::{Steps, items};

pub(super) const DEFAULT_BRANCH: &str = "main";
/// Only those who may write to the repository cause these. `pull_request_target`, `workflow_run` and `issue_comment`
/// also have the default branch as their `ref`, but a stranger's pull request starts them.
const GITHUB_EVENTS: &[&str] = &["push", "workflow_dispatch", "schedule", "repository_dispatch"];
/// The pipeline of a merge request has its source branch as `ref`, but may run the code of its target as well.
const GITLAB_SOURCES: &[&str] = &["push", "web", "schedule", "api", "trigger", "pipeline", "parent_pipeline", "chat"];

#[derive(Clone, Copy)]
pub(crate) enum System {
    GitHub,
    GitLab,
}

/// The jobs that may log in as one machine.
pub(crate) struct Job<'a> {
    pub(crate) system: System,
    pub(crate) project: &'a str,
    /// The number of the project, which is the alias.
    pub(crate) id: String,
    /// `None` for the jobs of pull requests.
    pub(crate) branch: Option<&'a str>,
}

pub(super) async fn add(
    steps: &mut Steps<'_>,
    machine: &NewMachine,
    lines: &Lines,
    job: &Job<'_>,
) -> Result<Login, Refusal> {
    let mount = job.enable(steps, machine).await?;
    let entity = create_entity(steps, machine, &mount, &job.id).await?;
    job.write_role(steps, machine, lines, &mount).await?;

    Ok(Login { entity, instructions: job.instructions(lines, &mount, &machine.name), manifest: None })
}

impl<'a> Job<'a> {
    pub(super) fn of(machine: &'a NewMachine, system: System, project: &'a str) -> Result<Self, Refusal> {
        let field = system.field();
        let branch = match (machine.pull_requests, machine.branch.as_deref()) {
            (true, Some(_)) => return Err(Refusal::malformed("give only one of `branch` and `pull_requests`")),
            (true, None) => None,
            (false, given) => Some(branch_name(given.unwrap_or(DEFAULT_BRANCH))?),
        };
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
        Ok(Self { system, project, id, branch })
    }

    /// The roles of a mount share its aliases. In a common mount, a job of another branch would get this entity's rights.
    pub(super) async fn enable(&self, steps: &mut Steps<'_>, machine: &NewMachine) -> Result<Arc<Mount>, Refusal> {
        let path = machine.mount.clone().unwrap_or_else(|| self.system.usual_mount(&machine.name));
        let mount = steps.enable("jwt", &path).await?;
        let config = json!({
            "oidc_discovery_url": machine.issuer.as_deref().unwrap_or(self.system.issuer()),
            "oidc_discovery_ca_pem": machine.issuer_ca.as_deref().unwrap_or_default(),
        });
        steps.post(&format!("{}config", mount.path), &config).await?;
        Ok(mount)
    }

    pub(super) async fn write_role(
        &self,
        steps: &Steps<'_>,
        machine: &NewMachine,
        lines: &Lines,
        mount: &Mount,
    ) -> Result<(), Refusal> {
        let audiences: Vec<_> = [&lines.address].into_iter().chain(&machine.audience).collect();
        let role = json!({
            "role_type": "jwt",
            "user_claim": self.system.id_claim(),
            "bound_audiences": audiences,
            "bound_claims": self.claims(),
            // The token of a finished job ends soon. A running job renews its own, for as long as GitHub lets it run.
            "token_ttl": "10m",
            "token_max_ttl": "6h",
        });
        steps.post(&format!("{}role/{}", mount.path, machine.name), &role).await.map(drop)
    }

    /// The printed lines of a job that logs in with `role`.
    pub(super) fn instructions(&self, lines: &Lines, mount: &Mount, role: &str) -> String {
        let path = auth_mount_name(mount);
        let job = match self.system {
            System::GitHub => lines.github(path, role),
            System::GitLab => lines.gitlab(path, role),
        };
        let when = match self.branch {
            Some(branch) => self.system.describe(&self.claims(), branch),
            None => format!("for a pull request ({})", self.system.pull_request_event()),
        };
        format!("# In a job of {} {when}:\n{job}", self.project)
    }

    /// The name is bound too, since a mistyped id is that of a stranger's project.
    pub(crate) fn claims(&self) -> Value {
        let system = self.system;
        let mut claims = json!({ system.id_claim(): self.id, system.name_claim(): self.project });
        let Some(branch) = self.branch else {
            claims[system.event_claim()] = system.pull_request_event().into();
            return claims;
        };

        if matches!(system, System::GitLab) {
            claims["ref_type"] = "branch".into();
            claims["ref_protected"] = "true".into();
        }
        system.bind_branch(&mut claims, branch);
        claims
    }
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
    let system = role["data"]["user_claim"].as_str().and_then(System::with_id_claim).ok_or_else(no_job)?;
    if system.admits_pull_requests(&claims) {
        return Err(Refusal::malformed(format!(
            "`{}` is for the jobs of pull requests, so it has no branch",
            party.name
        )));
    }
    system.bind_branch(&mut claims, branch);

    // A write resets the two types unless it names them.
    let change =
        json!({ "role_type": "jwt", "bound_claims_type": role["data"]["bound_claims_type"], "bound_claims": claims });
    steps.post(&path, &change).await?;
    steps.notes.push(format!("its jobs now log in only {}", system.describe(&claims, branch)));
    respond(&CHANGE_MACHINE_BRANCH, &members::result(&steps, party.id.ok_or_else(no_job)?)?)
}

impl System {
    pub(super) fn with_id_claim(claim: &str) -> Option<Self> {
        [Self::GitHub, Self::GitLab].into_iter().find(|system| system.id_claim() == claim)
    }

    /// Its name in requests.
    pub(crate) const fn field(self) -> &'static str {
        match self {
            Self::GitHub => "github",
            Self::GitLab => "gitlab",
        }
    }

    /// The issuer of its cloud.
    pub(crate) const fn issuer(self) -> &'static str {
        match self {
            Self::GitHub => "https://token.actions.githubusercontent.com",
            Self::GitLab => "https://gitlab.com",
        }
    }

    pub(super) fn usual_mount(self, machine: &str) -> String {
        format!("{}-{machine}", self.field())
    }

    pub(crate) const fn id_claim(self) -> &'static str {
        match self {
            Self::GitHub => "repository_id",
            Self::GitLab => "project_id",
        }
    }

    pub(super) const fn name_claim(self) -> &'static str {
        match self {
            Self::GitHub => "repository",
            Self::GitLab => "project_path",
        }
    }

    const fn pull_request_event(self) -> &'static str {
        match self {
            Self::GitHub => "pull_request",
            Self::GitLab => "merge_request_event",
        }
    }

    pub(super) fn admits_pull_requests(self, claims: &Value) -> bool {
        claims["ref"].is_null() && claims[self.event_claim()] == self.pull_request_event()
    }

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
