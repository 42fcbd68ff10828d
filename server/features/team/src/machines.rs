//! Adds a machine: a role without policies, and the entity as which it logs in.

pub(crate) mod approle;
pub(crate) mod ci;
mod lines;
pub(crate) mod settings;
pub(crate) mod stored;

use std::sync::Arc;

use keyward_api::routes::team::ADD_MACHINE;
use keyward_api::team::{MemberChange, MemberResult, NewMachine};
use keyward_auth::approle::lifetime;
use keyward_core::error::Refusal;
use keyward_core::identity::sender::Binding;
use keyward_core::identity::subjects::rows as subjects;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::names::{self, KIND_KEY, Kind, Party};
use keyward_core::pipeline::passes_on;
use keyward_core::pipeline::subject::auth_mount_name;
use keyward_core::rows::Applied;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_model::Id;
use keyward_wire::response::ApiResponse;
use serde_json::json;

use self::ci::{Job, System};
use self::lines::Lines;
use crate::members::{self, Holder, RightsChange, repetition};
use crate::steps::Steps;

/// The longest address, repository, branch or service account.
const BINDING_BYTES_MAX: usize = 512;

/// The audience of the token with which a pod logs in.
pub(crate) const POD_AUDIENCE: &str = "keyward";

const NOT_IN_CLUSTER: &str = "no cluster is connected: give its API server as `issuer`, or configure `auth/kubernetes`";

/// The login of a new job or pod.
struct Login {
    entity: Id,
    instructions: String,
    manifest: Option<String>,
}

/// The way in which a new machine logs in.
pub(crate) enum Method<'a> {
    AppRole,
    Job(Job<'a>),
    Pod(Pod<'a>),
}

/// The pods of a service account.
pub(crate) struct Pod<'a> {
    /// `NAMESPACE/SERVICE_ACCOUNT`.
    pub(crate) alias: &'a str,
    namespace: &'a str,
    account: &'a str,
}

impl<'a> Method<'a> {
    /// Checks all that can be told from the settings alone.
    pub(crate) fn of(machine: &'a NewMachine) -> Result<Self, Refusal> {
        if let Some(mount) = &machine.mount {
            check_word("mount", mount, "-._/")?;
        }

        match (&machine.github, &machine.gitlab, &machine.kubernetes) {
            (Some(repository), None, None) => Job::of(machine, System::GitHub, repository).map(Self::Job),
            (None, Some(project), None) => Job::of(machine, System::GitLab, project).map(Self::Job),
            (None, None, _) if machine.id.is_some() || machine.branch.is_some() => {
                Err(Refusal::malformed("`id` and `branch` need `github` or `gitlab`"))
            }
            (None, None, _) if machine.pull_requests => {
                Err(Refusal::malformed("`pull_requests` needs `github` or `gitlab`"))
            }
            (None, None, Some(account)) => Pod::of(account).map(Self::Pod),
            (None, None, None) if machine.issuer.is_some() || machine.issuer_ca.is_some() => {
                Err(Refusal::malformed("an issuer needs `github`, `gitlab` or `kubernetes`"))
            }
            (None, None, None) => Ok(Self::AppRole),
            _ => Err(Refusal::malformed("give only one of `github`, `gitlab` and `kubernetes`")),
        }
    }
}

/// Writes the auth method and the role of a job or pod, and returns the place of its alias. Without an entity there,
/// the role gives nothing. An AppRole needs no such steps.
pub(crate) async fn prepare_login(
    steps: &mut Steps<'_>,
    machine: &NewMachine,
) -> Result<Option<(Arc<Mount>, String)>, Refusal> {
    match Method::of(machine)? {
        Method::AppRole => Ok(None),
        Method::Job(job) => {
            let lines = Lines::new(steps.context, &machine.address, None)?;
            let mount = job.enable(steps, machine).await?;
            job.write_role(steps, machine, &lines, &mount).await?;
            Ok(Some((mount, job.id)))
        }
        Method::Pod(pod) => {
            let mount = match connected_cluster(steps, machine).await? {
                Some(mount) => mount,
                None => connect_cluster(steps, machine).await?,
            };
            members::check_free_login(steps.context.worker, &machine.name, &mount, pod.alias)?;
            pod.write_role(steps, &machine.name, &mount).await?;
            Ok(Some((mount, pod.alias.to_owned())))
        }
    }
}

pub(crate) async fn add(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let machine = context.input(&ADD_MACHINE)?;
    let mut lines = Lines::new(context, &machine.address, machine.ca.as_deref())?;
    let has_issuer = machine.github.is_some() || machine.gitlab.is_some() || machine.kubernetes.is_some();
    if has_issuer && machine.until.is_some() {
        return Err(Refusal::malformed("a job or pod has no secret id that could end: give its entries an `until`"));
    }

    let mut steps = Steps::begin(context).await?;
    if let Some(party) = repetition::existing(&steps, Kind::Machine, &machine.name)? {
        return respond(&ADD_MACHINE, &Box::pin(stored::repeat(&mut steps, &party, &machine, lines)).await?);
    }

    members::check_new(&steps, &machine.name, &machine.groups)?;
    if machine.bind {
        lines.bind(&mut steps);
    }
    let result = create(&mut steps, &machine, &lines).await;
    respond(&ADD_MACHINE, &steps.finish(result).await?)
}

/// Whether a member has the form that [`add`] gives it, with a role of its own. A first login gives it no such form.
pub(crate) fn was_added(worker: &Worker, party: &Party) -> Result<bool, Refusal> {
    let Some(id) = party.id else { return Ok(false) };
    let entity = subjects::entity(&mut Applied::of(worker)?, id)?;
    Ok(entity.is_some_and(|entity| entity.metadata.contains_key(KIND_KEY)))
}

/// Whether a login's own role was deleted, or was made anew with another role id.
pub(crate) fn has_deleted_role(worker: &Worker, party: &Party, login: &names::Login) -> Result<bool, Refusal> {
    let Some(alias) = &login.alias else { return Ok(false) };
    match login.mount.type_name() {
        // An alias from Vault may differ from its role id in letter case.
        "approle" => Ok(!lifetime::has_role_id(worker, &login.mount, alias)?
            && login.account(worker)?.is_none_or(|role| !role.alias.eq_ignore_ascii_case(alias))),
        // Without a role of its own, a machine may log in by any role of the method.
        "jwt" | "kubernetes" if party.kind == Kind::Machine => {
            Ok(login.account(worker)?.is_none() && was_added(worker, party)?)
        }
        _ => Ok(false),
    }
}

/// Whether the server refuses the party's logins without a binding.
pub(crate) fn needs_binding(worker: &Worker, party: &Party) -> Result<bool, Refusal> {
    let Some(id) = party.id else { return Ok(false) };
    Ok(Binding::is_required_for(&worker.identity_of(id)?))
}

async fn create(steps: &mut Steps<'_>, machine: &NewMachine, lines: &Lines) -> Result<MemberResult, Refusal> {
    let method = Method::of(machine)?;
    let wanted = MemberChange { join: machine.groups.clone(), ..MemberChange::default() };
    let rights = RightsChange::prepare(steps, Holder::New(&machine.name), &wanted).await?;
    let login = match method {
        Method::Job(job) => ci::add(steps, machine, lines, &job).await?,
        Method::Pod(pod) => add_pod(steps, machine, lines, &pod).await?,
        Method::AppRole => return approle::add(steps, machine, lines, &rights).await,
    };
    rights.apply(steps, login.entity).await?;

    let instructions = Some(login.instructions);
    Ok(MemberResult { instructions, manifest: login.manifest, ..members::result(steps, login.entity)? })
}

async fn create_entity(steps: &mut Steps<'_>, machine: &NewMachine, mount: &Mount, alias: &str) -> Result<Id, Refusal> {
    let mut metadata = json!({ KIND_KEY: Kind::Machine.name() });
    if machine.bind {
        metadata[Binding::REQUIRED_KEY] = "true".into();
    }

    let entity = members::create_entity_with(steps, &metadata, &machine.name, mount, alias).await?;
    if machine.passes_on {
        steps.context.write_step(|draft| passes_on::set(draft, entity, true)).await?;
    }
    Ok(entity)
}

async fn add_pod(steps: &mut Steps<'_>, machine: &NewMachine, lines: &Lines, pod: &Pod<'_>) -> Result<Login, Refusal> {
    let name = &machine.name;
    let mount = connect_cluster(steps, machine).await?;
    let entity = create_entity(steps, machine, &mount, pod.alias).await?;
    pod.write_role(steps, name, &mount).await?;

    let instructions = lines.pod(auth_mount_name(&mount), name, pod.account);
    let manifest = lines.manifest(auth_mount_name(&mount), name, pod.namespace, pod.account);
    Ok(Login { entity, instructions, manifest: Some(manifest) })
}

impl<'a> Pod<'a> {
    fn of(alias: &'a str) -> Result<Self, Refusal> {
        let (namespace, account) = alias
            .split_once('/')
            .ok_or_else(|| Refusal::malformed("`kubernetes` must be NAMESPACE/SERVICE_ACCOUNT"))?;
        check_word("kubernetes", namespace, "-")?;
        check_word("kubernetes", account, "-.")?;
        if alias.contains(char::is_uppercase) {
            return Err(Refusal::malformed("`kubernetes` must be in lower case, like the names in a cluster"));
        }
        Ok(Self { alias, namespace, account })
    }

    async fn write_role(&self, steps: &mut Steps<'_>, name: &str, mount: &Mount) -> Result<(), Refusal> {
        let role = json!({
            "bound_service_account_names": [self.account],
            "bound_service_account_namespaces": [self.namespace],
            "alias_name_source": "serviceaccount_name",
            "audience": POD_AUDIENCE,
            "token_ttl": "1h",
        });
        steps.create(&format!("{}role/{name}", mount.path), &role).await.map(drop)
    }
}

/// The auth method that has the issuer of a pod already. Several pods of a team file may name the same cluster.
async fn connected_cluster(steps: &Steps<'_>, machine: &NewMachine) -> Result<Option<Arc<Mount>>, Refusal> {
    let Some(issuer) = &machine.issuer else { return Ok(None) };
    let Some(mount) = steps.method(&["kubernetes"], machine.mount.as_deref())? else { return Ok(None) };

    let config = steps.get(&format!("{}config", mount.path)).await?;
    let authority = config["data"]["kubernetes_ca_cert"].as_str().unwrap_or_default();
    let is_same = config["data"]["kubernetes_host"] == *issuer
        && machine.issuer_ca.as_deref().is_none_or(|given| given.trim() == authority.trim());
    Ok(is_same.then_some(mount))
}

/// Finds or enables the auth method of a pod's cluster.
async fn connect_cluster(steps: &mut Steps<'_>, machine: &NewMachine) -> Result<Arc<Mount>, Refusal> {
    let mount = match steps.method(&["kubernetes"], machine.mount.as_deref())? {
        Some(_) if machine.issuer.is_some() || machine.issuer_ca.is_some() => {
            return Err(Refusal::malformed(
                "a cluster is already connected: leave out the issuer, or give a new `mount`",
            ));
        }
        Some(mount) => mount,
        // Only the operator's tenant may use the service account of this server's pod.
        None if machine.issuer.is_none() && !steps.context.worker.app.tenant().is_default() => {
            return Err(Refusal::malformed(NOT_IN_CLUSTER));
        }
        None => {
            let mount = steps.enable("kubernetes", machine.mount.as_deref().unwrap_or("kubernetes")).await?;

            // From outside the cluster, this server has no token with which to ask for a review.
            let config = json!({
                "kubernetes_host": machine.issuer.as_deref().unwrap_or("https://kubernetes.default.svc"),
                "kubernetes_ca_cert": machine.issuer_ca.as_deref().unwrap_or_default(),
                "local_validation": machine.issuer.is_some(),
                "disable_local_ca_jwt": machine.issuer.is_some(),
            });
            match steps.post(&format!("{}config", mount.path), &config).await {
                Err(Refusal::Malformed(_)) if machine.issuer.is_none() => {
                    return Err(Refusal::malformed(NOT_IN_CLUSTER));
                }
                other => other?,
            };

            if machine.issuer.is_some() {
                steps
                    .notes
                    .push("tokens are checked by the cluster's keys, so a deleted pod's works until it expires".into());
            }

            mount
        }
    };
    Ok(mount)
}

/// Refuses text that could be a pattern or a list in a role, or a command in the printed lines.
fn check_word(field: &str, value: &str, punctuation: &str) -> Result<(), Refusal> {
    let is_plain = value.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c));
    if is_plain && (1..=BINDING_BYTES_MAX).contains(&value.len()) {
        return Ok(());
    }
    Err(Refusal::malformed(format!("`{field}` must have 1 to {BINDING_BYTES_MAX} letters, digits or `{punctuation}`")))
}
