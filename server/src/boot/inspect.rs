//! Checks the files named in a configuration without starting a node.

use std::io;
use std::path::Path;
use std::sync::Arc;

use keyward_model::{Clock, SystemClock};
use keyward_node::config::{Config, ConfigError, SealKind};
use keyward_node::tls::TlsError;
use keyward_node::{files, key_file, tls};

use super::{BootError, entry_in_peers};

/// Reads the certificate and keys as startup would, and returns warnings for the operator. A file that the current user
/// cannot read is only a warning, since the server's user may have access.
///
/// # Errors
/// Fails if a server cannot start with these files.
pub fn inspect(config: &Config, now_s: i64) -> Result<Vec<String>, BootError> {
    let mut warnings = config.flags.warnings().to_vec();
    for listen in config.all_listeners() {
        warnings.extend(warn_if_permission_denied(tls::inspect(listen, now_s).map_err(BootError::from))?);
    }
    warnings.extend(tls::public_name_warning(config));
    warnings.extend(tls::local_ca_end_warning(config));

    // Only a warning, because the server's variables and files may differ from those of this process.
    warnings.extend(crate::self_init::plan::read(&config.initialize).err());
    if config.seal.kind == SealKind::KeyFile {
        let path = config.key_file();
        warnings.extend(warn_if_permission_denied(
            key_file::read(&path)
                .map_err(BootError::from)
                .map(|_| files::permission_warning(&path).into_iter().collect()),
        )?);
    }

    match config.seal.check_key_services(&(Arc::new(SystemClock) as Arc<dyn Clock>)) {
        // The server's variables may differ from those of this process.
        Err(why) if why.contains("AWS_REGION") => warnings.push(format!("{why}; the server will not start without it")),
        checked => checked.map_err(ConfigError::Value)?,
    }

    if let Some(path) = &config.cluster.secret_file {
        if entry_in_peers(config).is_none_or(|own| !config.cluster.peers.contains(&own)) {
            warnings.push("`cluster.peers` does not list this node: the server will not start unless `--advertise` names its entry".into());
        }
        match key_file::read(path) {
            Ok(Some(_)) => warnings.extend(files::permission_warning(path)),
            _ => warnings.push(format!(
                "{}: `cluster.secret_file` is missing, not 32 bytes in base64, or not readable: the server will not start without it",
                path.display()
            )),
        }
    }

    for inspected in [config.outbound.inspect(), keyward_telemetry::inspect(&config.telemetry)] {
        match inspected {
            Ok(found) => warnings.extend(found),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                warnings.push(format!("{error}: run this as the server's user to check it"));
            }
            Err(error) => return Err(ConfigError::Value(error.to_string()).into()),
        }
    }

    let dirs = config.audit.copies().filter_map(Path::parent).filter(|dir| !dir.as_os_str().is_empty());
    for dir in dirs.filter(|dir| !dir.is_dir()) {
        warnings.push(format!(
            "{}: the directory for `audit.stream` or a device is missing or not accessible: the stream waits until it exists",
            dir.display()
        ));
    }

    let enforcement = &config.enforcement;
    for (setting, dir) in
        [("yaml_vault_path", &enforcement.yaml_vault_path), ("file_mount_path", &enforcement.file_mount_path)]
    {
        if let Some(dir) = dir.as_ref().filter(|dir| !dir.is_dir()) {
            warnings.push(format!(
                "{}: the directory for `enforcement.{setting}` is missing or not accessible: its mounts will have no secrets",
                dir.display()
            ));
        }
    }

    if enforcement.strict && enforcement.yaml_vault_path.is_some() {
        warnings.push(
            "`enforcement.yaml_vault_path` has no effect: with `enforcement.strict` no YAML file is used".to_owned(),
        );
    }

    Ok(warnings)
}

fn warn_if_permission_denied(result: Result<Vec<String>, BootError>) -> Result<Vec<String>, BootError> {
    match result {
        Err(BootError::Tls(TlsError::File { path, source }) | BootError::File { path, source })
            if source.kind() == io::ErrorKind::PermissionDenied =>
        {
            Ok(vec![format!("{}: permission denied: run this as the server's user to check it", path.display())])
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_about_missing_audit_stream_directory() {
        let mut config = Config {
            seal: keyward_node::config::Seal { kind: SealKind::Shamir, ..Default::default() },
            ..Config::default()
        };
        for (stream, lines) in [("stdout", 0), ("/nowhere/audit.jsonl", 1), ("/tmp/audit.jsonl", 0)] {
            config.audit.stream = Some(stream.into());
            assert_eq!(inspect(&config, 0).unwrap().len(), lines, "{stream}");
        }
    }
}
