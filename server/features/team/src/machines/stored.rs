//! Answers for a machine that exists: it prints the lines again, and compares the machine with a repeated `add`.

use keyward_api::routes::team::SHOW_MACHINE_LINES;
use keyward_api::team::{MemberResult, NewMachine};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::names::{Kind, Login, Party};
use keyward_core::pipeline::subject::auth_mount_name;
use keyward_core::runtime::worker::Worker;
use keyward_model::text::quoted;
use keyward_wire::response::ApiResponse;

use super::approle::{self, Role};
use super::lines::Lines;
use super::{Method, check_word, has_deleted_role, settings, was_added};
use crate::access::until;
use crate::members::{self, repetition};
use crate::steps::{Steps, items};

/// The login of a machine that still has its role.
struct StoredLogin<'a> {
    login: &'a Login,
    role: &'a str,
    settings: NewMachine,
}

pub(crate) async fn show_lines(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let wanted = context.input(&SHOW_MACHINE_LINES)?;
    let lines = Lines::new(context, &wanted.address, wanted.ca.as_deref())?;
    let mut steps = Steps::begin(context).await?;
    let party = members::resolve(context.worker, Kind::Machine, name)?;
    let Some(stored) = StoredLogin::of(context.worker, &party)? else {
        return Err(Refusal::malformed(format!(
            "`{}` has no AppRole and no role from `keyward machine add`, so there are no lines for it",
            party.name
        )));
    };

    let result = MemberResult { member: members::describe(context.worker, &party)?, ..MemberResult::default() };
    respond(&SHOW_MACHINE_LINES, &stored.add_lines(&mut steps, lines, result).await?)
}

/// Answers an `add` of a machine that exists.
pub(super) async fn repeat(
    steps: &mut Steps<'_>,
    party: &Party,
    wanted: &NewMachine,
    lines: Lines,
) -> Result<MemberResult, Refusal> {
    let worker = steps.context.worker;
    let method = Method::of(wanted)?;
    let member = repetition::check(steps, party, &wanted.groups)?;
    let name = quoted(&party.name);
    let anew = format!("run `keyward machine remove {name}`, and add it again");
    let Some(stored) = StoredLogin::of(worker, party)? else {
        return Err(repetition::difference(party, &format!("has lost its role: {anew}")));
    };

    if !stored.is_same_kind(steps, wanted, &method).await? || (wanted.bind && !member.needs_binding) {
        return Err(repetition::difference(party, &format!("logs in another way: to change that, {anew}")));
    }
    if let (Method::Job(job), Method::Job(present)) = (&method, Method::of(&stored.settings)?)
        && let Some(branch) = job.branch.filter(|_| job.branch != present.branch)
    {
        return Err(repetition::lack(party, "has another branch", &format!("-branch={branch}")));
    }
    if wanted.passes_on && !member.passes_on {
        return Err(repetition::lack(party, "passes no values on", "-passes-on"));
    }

    if member.login_ended {
        return Err(repetition::difference(
            party,
            &format!("has no valid secret id: run `keyward machine rotate {name}`"),
        ));
    }
    if let Some(text) = &wanted.until
        && !has_end(worker, party, text)?
    {
        let clause = format!("has another end: `keyward machine rotate {name} -until={}` changes that", quoted(text));
        return Err(repetition::difference(party, &clause));
    }

    let result = repetition::result(steps, member);
    stored.add_lines(steps, lines, result).await
}

impl<'a> StoredLogin<'a> {
    fn of(worker: &Worker, party: &'a Party) -> Result<Option<Self>, Refusal> {
        // The role of another job or pod may admit many callers, and expect another audience.
        let is_added = was_added(worker, party)?;
        for login in party.named_login.as_ref().map_or(party.logins.as_slice(), std::slice::from_ref) {
            if let Some(role) = &login.role
                && (is_added || login.mount.type_name() == "approle")
                && !has_deleted_role(worker, party, login)?
                && let Some(settings) = settings::of(worker, &Party { logins: vec![login.clone()], ..party.clone() })?
            {
                return Ok(Some(Self { login, role, settings }));
            }
        }
        Ok(None)
    }

    /// Whether it is at the auth method, and for the project or service account, that a request names.
    async fn is_same_kind(&self, steps: &Steps<'_>, wanted: &NewMachine, method: &Method<'_>) -> Result<bool, Refusal> {
        let mount = &self.login.mount;
        if wanted.mount.as_ref().is_some_and(|path| path.trim_matches('/') != auth_mount_name(mount)) {
            return Ok(false);
        }

        let own = &self.settings;
        Ok(match (method, Method::of(own)?) {
            (Method::AppRole, Method::AppRole) | (Method::Job(_), Method::Job(_)) => {
                settings::is_same_caller(own, wanted)
            }
            (Method::Pod(pod), Method::Pod(present)) if pod.alias == present.alias => match &wanted.issuer {
                Some(host) => steps.get(&format!("{}config", mount.path)).await?["data"]["kubernetes_host"] == *host,
                None => true,
            },
            _ => false,
        })
    }

    /// Adds the lines to a result. It reads the role by a step, so the caller needs the right to that.
    async fn add_lines(
        &self,
        steps: &mut Steps<'_>,
        mut lines: Lines,
        mut result: MemberResult,
    ) -> Result<MemberResult, Refusal> {
        let mount = &self.login.mount;
        let path = auth_mount_name(mount);
        // Vault's routes allow names that a shell or YAML would read as more than text.
        check_word("role", self.role, "-._@")?;
        check_word("mount", path, "-._/")?;
        if result.member.needs_binding {
            lines.bind(steps);
        }

        let role_path = format!("{}role/{}", mount.path, self.role);
        match Method::of(&self.settings)? {
            Method::AppRole => {
                let role_id = Role { mount, name: self.role }.id(steps).await?;
                result.instructions = Some(lines.approle(path, self.role, &quoted(&role_id)));
                result.role_id = Some(role_id);
            }
            Method::Job(job) => {
                let role = steps.get(&role_path).await?;
                let audiences = items(&role["data"]["bound_audiences"]);
                if let Some(first) = audiences.first().filter(|_| audiences.iter().all(|it| *it != lines.address)) {
                    return Err(Refusal::malformed(format!(
                        "the jobs of this machine know the server as {first}: give that as -public-address"
                    )));
                }
                result.instructions = Some(job.instructions(&lines, mount, self.role));
            }
            Method::Pod(pod) => {
                steps.get(&role_path).await?;
                result.instructions = Some(lines.pod(path, self.role, pod.account));
                result.manifest = Some(lines.manifest(path, self.role, pod.namespace, pod.account));
            }
        }

        result.notes.clone_from(&steps.notes);
        Ok(result)
    }
}

/// Whether the secret id that lasts longest ends as `text` says. A duration counts from the first `add`, so any
/// earlier end meets it.
fn has_end(worker: &Worker, party: &Party, text: &str) -> Result<bool, Refusal> {
    let present = approle::roles_of(worker, party)?.pop().and_then(|(_, summary)| summary.last_end);
    let wanted = until::parse_or_never(text, worker.app.barrier.effective_now())?;
    Ok(match present.zip(wanted) {
        Some((present, wanted)) if until::is_duration(text.trim()) => present <= wanted,
        _ => present == wanted,
    })
}
