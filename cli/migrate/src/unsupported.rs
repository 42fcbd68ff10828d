//! Reports what Keyward does not support, and what to do about it.

use keyward_snapshot::Mount;

use super::read::Reader;
use super::report::Report;
use super::rules;
use crate::error::Error;

/// The settings of `tune` that have the same effect here. Any other is reported.
const TUNED: [&str; 5] = ["default_lease_ttl", "listing_visibility", "max_lease_ttl", "plugin_name", "token_type"];
/// The types of mounts that call outside services, which may refuse this server although they admit Vault.
const WITH_SERVICES: [&str; 6] = ["aws", "database", "jwt", "kubernetes", "ldap", "oidc"];

/// Adds all unsupported objects to the report.
///
/// # Errors
/// One of them cannot be read.
pub(super) fn report(reader: &Reader<'_>, report: &mut Report) -> Result<(), Error> {
    let snapshot = reader.snapshot;
    for (mounts, prefix) in [(snapshot.mounts(), ""), (snapshot.auth_mounts(), "auth/")] {
        let is_unsupported = |mount: &&Mount| !mount.is_builtin() && reader.engine(mount, !prefix.is_empty()).is_none();
        for mount in mounts.iter().filter(is_unsupported) {
            let why = match (mount.tainted, prefix, &mount.kind) {
                (true, ..) => "it was being removed or moved; take a later snapshot if it is needed".into(),
                (_, "", kind) => format!("Keyward has no {kind} engine; keep a Vault or OpenBao for it"),
                (_, _, kind) => format!("Keyward has no {kind} auth method; give its users another method"),
            };
            report.unsupported(&format!("{prefix}{}", mount.path), why);
        }
    }

    for mount in snapshot.mounts().iter().filter(|mount| reader.engine(mount, false) == Some("database")) {
        let why = "Keyward pauses until `keyward operator resume`, and will then drop its expired accounts and rotate its static roles; stop Vault first";
        report.warn(&mount.path, why.into());
        if snapshot.is_rotating(mount)? {
            let why = "Vault was changing a password, so the database may have another one; take a later snapshot";
            report.warn(&mount.path, why.into());
        }
    }

    for path in snapshot.namespaces()? {
        let why = "a namespace, with its secrets, logins, policies and inner namespaces; keep OpenBao for it, or copy its secrets with `keyward migrate plan`";
        report.unsupported(&path, why.into());
    }

    report_settings(reader, report)?;
    let is_imported = reader.imports_lease();
    for lease in snapshot.leases() {
        let lease = lease?;
        if is_imported(&lease) {
            continue;
        }

        let (path, _) = lease.id.rsplit_once('/').unwrap_or((&lease.id, ""));
        if snapshot.mounts().iter().any(|mount| mount.kind == "aws" && path.starts_with(&mount.path))
            && !lease.renewable
        {
            report.omit(
                path,
                "leases of temporary AWS credentials are not imported; those work until they expire".into(),
            );
            continue;
        }

        let why = format!(
            "leases of {path}: their accounts will not be revoked; run `vault lease revoke -prefix {path}` before Vault stops, or remove them"
        );
        report.unsupported(lease.account.as_deref().unwrap_or(&lease.id), why);
    }

    for quota in snapshot.quotas() {
        let quota = quota?;
        let why = match quota.kind.as_str() {
            "rate-limit" => "a quota; create it again if this server needs it",
            _ => "Keyward does not limit the number of leases",
        };
        report.omit(&format!("sys/quotas/{}/{}", quota.kind, quota.name), why.into());
    }

    for client in snapshot.oidc_clients() {
        report.unsupported(
            &format!("identity/oidc/client/{}", client?),
            "Keyward is not an OpenID provider for browsers".into(),
        );
    }

    for path in snapshot.audit_devices()? {
        report.omit(
            &format!("sys/audit/{path}"),
            "Keyward always writes an audit log, and `audit.stream` forwards it; its format is not Vault's, so rewrite \
             your alerts with the table in docs/guides/from-vault.md"
                .into(),
        );
    }

    let cubbyholes = reader.summary.borrow().cubbyholes;
    if cubbyholes > 0 {
        report
            .unsupported("cubbyhole/", format!("entries in the cubbyholes of tokens ({cubbyholes}) are not imported"));
    }

    report.omit("batch tokens", "snapshots do not contain them; their holders must log in again".into());
    Ok(())
}

/// Names the settings of the server and its mounts that are not known to have the same effect here.
fn report_settings(reader: &Reader<'_>, report: &mut Report) -> Result<(), Error> {
    let snapshot = reader.snapshot;
    for path in snapshot.other_settings()? {
        let why = match path.as_str() {
            "sys/config/cors" => "Keyward has no CORS; pages of other origins need a proxy that adds its headers",
            "sys/audited-headers-config/audited-headers" => "write them again to sys/config/auditing/request-headers/",
            _ => "a setting of the server, by its path in Vault's storage; set it again if Keyward has it",
        };
        report.unsupported(&path, why.into());
    }

    if snapshot.has_rotation_settings() {
        report.omit("sys/rotate/config", "this server has its own encryption keys; write the settings again".into());
    }

    if snapshot.policies().flatten().any(|it| it.name == "default" && it.cas_required && rules::is_stock(&it.text)) {
        report.omit("sys/policies/acl/default", "this server keeps its own; set `cas_required` on it again".into());
    }

    for mount in reader.mounts()? {
        let path = &mount.content.path;
        for name in mount.source.config.names.iter().filter(|name| !TUNED.contains(&name.as_str())) {
            report.warn(path, format!("its setting `{name}` has no effect here"));
        }

        if WITH_SERVICES.contains(&mount.source.kind.as_str()) {
            report.warn(path, "the import calls no outside service; test it with `keyward doctor`".into());
        }

        if mount.content.kind != "aws-sts" {
            continue;
        }

        if !snapshot.aws_settings(mount.source).flatten().any(|setting| setting.path == "config/root") {
            let why = "it has no credentials, so it needs the server's own AWS identity; write its config/root";
            report.warn(path, why.into());
        }

        let has_users = snapshot.leases().flatten().any(|lease| lease.renewable && lease.id.starts_with(&mount.path));
        if has_users {
            let why = "Keyward pauses until `keyward operator resume`, and will then delete its expired IAM users; stop Vault first";
            report.warn(path, why.into());
        }
    }

    Ok(())
}
