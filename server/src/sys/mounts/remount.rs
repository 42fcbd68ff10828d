//! `sys/remount`: moves a mount and its data in one command, since rows refer to the mount by id, not by path.

use keyward_approvals::changes;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::tables::mounts::{current, put};
use keyward_core::tables::quotas;
use keyward_model::Id;
use keyward_wire::gotext::{is_printable, quote};
use keyward_wire::path;
use keyward_wire::response::ApiResponse;
use serde_json::json;

use super::enable::check_rules;
use super::{PROTECTED, approval, check_mount_path, check_reachable, denials, harm};

/// The token store cannot be moved, and no mount can be moved to a path with this prefix.
const TOKENS: &str = "auth/token";

/// Returns the status of a remount.
///
/// # Errors
/// Fails if the id is unknown.
pub(super) fn status(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    if id.is_empty() {
        return Err(Refusal::UnsupportedPath);
    }
    let tables = context.worker.tables()?;
    let moved = Id::from_uuid(id).and_then(|id| tables.mounts.find_remount(id)).ok_or(Refusal::Absent)?;
    Ok(ApiResponse::data(&json!({
        "migration_id": id,
        "migration_info": { "source_mount": moved.from, "target_mount": moved.to, "status": "success" },
    })))
}

/// Moves a mount.
///
/// # Errors
/// Fails if the mount does not exist, a path is in use or protected, or a deny rule would stop applying.
pub(super) async fn remount(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let (from, to) = paths(context)?;
    super::name_in_audit(context, &from, &format!("to {to}"));
    let tables = context.worker.tables()?;
    let mut warnings = Vec::new();
    if let Some(mount) = tables.mounts.get(&from) {
        check_rules(context.worker, &to, mount.scheme())?;
        let mut findings = denials::check_move(&tables, mount, &to)?;
        warnings.extend(findings.iter().map(ToString::to_string));
        let accepted = context.request.accepted();
        if !accepted.is_all() {
            if mount.has_secrets() {
                findings.extend(Box::pin(denials::new_readers(context.worker, &tables, mount, &to)).await?);
            }
            findings.extend(Box::pin(harm::of_move(context, mount)).await?);
            Refusal::unless_accepted(&accepted, findings)?;
        }
        if !mount.is_auth() {
            warnings.extend(keyward_leases::irrevocable::of_mount(context.worker, mount).await?);
        }
        warnings.extend((mount.type_name() == "pki").then(|| {
            format!(
                "certificates with a lease are revoked, and the addresses of CRLs, OCSP and ACME below {from} no longer \
                 work: for new certificates, change them in {to}config/cluster, {to}config/urls and the issuers"
            )
        }));
    }

    let id = Id::random(context.worker.app.barrier.entropy());
    context
        .write_with_response(
            |draft| {
                let mounts = current(draft)?;
                let mut mount = mounts
                    .iter()
                    .find(|mount| mount.path == from)
                    .cloned()
                    .ok_or_else(|| Refusal::malformed(format!("no matching mount at \"{from}\"")))?;
                mount.ensure_open()?;

                let taken = mounts.iter().find(|m| m.path.starts_with(&to) || to.starts_with(&m.path));
                if let Some(taken) = taken {
                    return Err(Refusal::malformed(format!("path already in use at \"{}\"", taken.path)));
                }

                check_mount_path(to.starts_with("auth/"), &to, mount.type_name())?;
                check_reachable(&to, &mount.kind)?;
                changes::gate(draft, context.authorizer()?, &approval::remount(&mount, &to))?;
                mount.move_to(&to, id);
                put(draft, &mount)?;
                quotas::Settings::edit(draft, |settings| {
                    let limited = settings.quotas.values_mut().map(|quota| &mut quota.path);
                    for path in limited.chain(&mut settings.exempt).filter(|path| path.starts_with(&from)) {
                        path.replace_range(..from.len(), &to);
                    }
                    Ok(())
                })?;

                // As in Vault, since their ids have the old path.
                keyward_leases::revoke_with_mount(draft, mount.id)
            },
            |()| Ok(moved(id, warnings.clone())),
        )
        .await
}

/// Returns the source and destination paths, each with a trailing slash.
fn paths(context: &Context<'_>) -> Result<(String, String), Refusal> {
    let text = |name: &str| context.params.text(name).map(String::from);
    let from = text("from")?;
    let to = text("to")?;
    if from.is_empty() || to.is_empty() {
        return Err(Refusal::malformed("both 'from' and 'to' path must be specified as a string"));
    }

    for (name, text) in [("from", &from), ("to", &to)] {
        if text.starts_with(' ') || text.ends_with(' ') {
            return Err(Refusal::malformed(format!("'{name}' path cannot contain trailing whitespace")));
        }
    }

    let normalise = |text: &str| {
        let ended = if text.ends_with('/') { text.to_owned() } else { format!("{text}/") };
        ended.strip_prefix('/').map_or(ended.clone(), str::to_owned)
    };
    let from = normalise(&from);
    let to = normalise(&to);
    check_destination(&to)?;

    if from.starts_with("auth/") {
        if !to.starts_with("auth/") {
            return Err(Refusal::malformed(format!("cannot remount auth mount to non-auth mount {}", quote(&to))));
        }
        if from.starts_with(TOKENS) {
            return Err(Refusal::malformed(format!("cannot remount {}", quote(&from))));
        }
        if to.starts_with(TOKENS) {
            return Err(Refusal::malformed(format!("cannot remount to destination {}", quote(&to))));
        }
        return Ok((from, to));
    }

    for protected in PROTECTED {
        if from.starts_with(protected) {
            return Err(Refusal::malformed(format!("cannot remount {}", quote(&from))));
        }
        if to.starts_with(protected) {
            return Err(Refusal::malformed(format!("cannot remount to destination {to}")));
        }
    }

    Ok((from, to))
}

/// Rejects a destination that is not canonical or contains non-printable characters.
fn check_destination(to: &str) -> Result<(), Refusal> {
    if to.is_empty() {
        return Err(Refusal::malformed("invalid destination mount path \"/\""));
    }

    let clean = format!("{}/", path::clean(to));
    if clean != to {
        return Err(Refusal::malformed(format!(
            "invalid destination mount: path '{to}' does not match cleaned path '{clean}'"
        )));
    }
    if !to.chars().all(is_printable) {
        return Err(Refusal::malformed("invalid destination mount: path cannot contain non-printable characters"));
    }
    Ok(())
}

fn moved(id: Id, warnings: Vec<String>) -> ApiResponse {
    let mut response = ApiResponse::injected(&json!({ "migration_id": id.to_uuid() }));
    let queued = "Mount move has been queued. Progress will be reported in OpenBao's server log, tagged with the returned \
                  migration_id";
    response.warn(queued.to_owned());
    response.and_warn(warnings)
}

#[cfg(test)]
mod tests {
    use keyward_core::tables::mounts::MOVES_MAX;
    use serde_json::json;

    use crate::testing::{on_a_node, send_request};

    #[test]
    fn status_is_retained_for_most_recent_remounts() {
        on_a_node(async |worker, _| {
            let mut ids = Vec::new();
            let paths: Vec<String> = (0..=MOVES_MAX).map(|number| format!("place-{number}")).collect();
            let mut from = "secret".to_owned();
            for to in &paths {
                let body = json!({ "from": from, "to": to }).to_string();
                let (status, response) = send_request(worker, "root", "POST", "sys/remount", &body).await;
                assert_eq!(status, 200, "{response}");
                ids.push(response["data"]["migration_id"].as_str().unwrap().to_owned());
                from.clone_from(to);
            }
            let known =
                async |id: &str| send_request(worker, "root", "GET", &format!("sys/remount/status/{id}"), "").await;
            assert_eq!(known(&ids[0]).await.0, 404);
            let (status, response) = known(&ids[1]).await;
            let moved = json!({ "source_mount": "place-0/", "target_mount": "place-1/", "status": "success" });
            assert_eq!((status, &response["data"]["migration_info"]), (200, &moved), "{response}");
            assert_eq!(known(&ids[MOVES_MAX]).await.0, 200);
            assert_eq!(known("no-id").await.0, 404);
        });
    }
}
