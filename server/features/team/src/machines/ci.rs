//! The login of a job of GitHub Actions or GitLab CI.

use keyward_api::team::NewMachine;
use keyward_core::error::Refusal;
use keyward_core::pipeline::names::Kind;
use keyward_core::pipeline::subject::auth_mount_name;
use serde_json::json;

use super::{Login, check_word, shell_login, tenant_setting};
use crate::members;
use crate::steps::Steps;

#[derive(Clone, Copy)]
pub(super) enum System {
    GitHub,
    GitLab,
}

pub(super) async fn add(
    steps: &mut Steps<'_>,
    machine: &NewMachine,
    system: System,
    project: &str,
) -> Result<Login, Refusal> {
    let NewMachine { name, address, .. } = machine;
    let (field, issuer, id_claim) = match system {
        System::GitHub => ("github", "https://token.actions.githubusercontent.com", "repository_id"),
        System::GitLab => ("gitlab", "https://gitlab.com", "project_id"),
    };
    let branch = machine.branch.as_deref().unwrap_or("main");
    let branch = branch.strip_prefix("refs/heads/").unwrap_or(branch);
    check_word("branch", branch, "-._/")?;
    if branch.starts_with("refs/") {
        return Err(Refusal::malformed("`branch` must be a branch: for tags, write a role yourself"));
    }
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
    let claims = match system {
        System::GitHub => {
            json!({ id_claim: id, "repository": project, "ref": format!("refs/heads/{branch}"), "event_name": "push" })
        }
        System::GitLab => {
            json!({ id_claim: id, "project_path": project, "ref": branch, "ref_type": "branch", "ref_protected": "true" })
        }
    };

    // The roles of a mount share its aliases. In a common mount, a job of another branch would get this entity's rights.
    let mount = steps.enable("jwt", &machine.mount.clone().unwrap_or_else(|| format!("{field}-{name}"))).await?;
    let config = json!({
        "oidc_discovery_url": machine.issuer.as_deref().unwrap_or(issuer),
        "oidc_discovery_ca_pem": machine.issuer_ca.as_deref().unwrap_or_default(),
    });
    steps.post(&format!("{}config", mount.path), &config).await?;
    let entity = members::create_entity(steps, Kind::Machine, name, &mount, &id).await?;
    let role = json!({
        "role_type": "jwt",
        "user_claim": id_claim,
        "bound_audiences": [address],
        "bound_claims": claims,
        "token_ttl": "10m",
        "token_max_ttl": "10m",
    });
    steps.post(&format!("{}role/{name}", mount.path), &role).await?;

    let path = auth_mount_name(&mount);
    let instructions = match system {
        System::GitHub => format!(
            "# In a job of {project} that runs on a push to {branch}:
permissions: {{id-token: write, contents: read}}
steps:
  - uses: hashicorp/vault-action@v3
    with:
      url: {address}{}
      method: jwt
      path: \"{path}\"
      role: \"{name}\"
      jwtGithubAudience: {address}
      secrets: secret/data/PATH KEY | VARIABLE
",
            tenant_setting(steps, "\n      namespace: ")
        ),
        System::GitLab => {
            let script = shell_login(steps, machine, &format!("-method=jwt -path={path} role={name} jwt=-"));
            format!(
                "# In a job of {project} on the protected branch {branch}:
id_tokens:
  ID_TOKEN: {{aud: \"{address}\"}}
script:
  - {}
",
                script.trim_end().replace("$(", "$(printenv ID_TOKEN | ").replace('\n', "\n  - ")
            )
        }
    };
    Ok(Login { entity, instructions, credentials: None })
}
