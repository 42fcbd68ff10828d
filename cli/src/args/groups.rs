//! Grouping of the subcommands in `keyward -help`.

use std::fmt::Write as _;

use clap::Command;

/// Headings, and the commands below each.
const GROUPS: [(&str, &[&str]); 5] = [
    (
        "Secrets",
        &[
            "kv",
            "alias",
            "rotate",
            "database",
            "transit",
            "grant",
            "access",
            "break-glass",
            "exec",
            "unwrap",
            "watch",
            "run",
            "agent",
        ],
    ),
    (
        "Access control",
        &["login", "mfa", "token", "policy", "authz", "approvals", "egress", "auth", "lease", "report", "print"],
    ),
    (
        "Server",
        &["server", "status", "doctor", "secrets", "migrate", "operator", "tenant", "audit", "notifications", "bench"],
    ),
    ("Generic API access", &["read", "write", "list", "delete", "path-help"]),
    ("Other", &["completion", "version"]),
];

/// Sets a help template that lists the subcommands in groups.
pub(super) fn grouped(command: Command) -> Command {
    let width = command
        .get_subcommands()
        .filter(|inner| !inner.is_hide_set())
        .map(|inner| inner.get_name().len())
        .max()
        .unwrap_or_default();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        write!(template, "\n{heading}:\n").ok();
        for inner in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let about = inner.get_about().map(ToString::to_string).unwrap_or_default();
            writeln!(template, "  {:width$}  {about}", inner.get_name()).ok();
        }
    }
    template.push_str("\nOptions:\n{options}");
    command.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn every_command_is_in_one_group() {
        let mut grouped: Vec<_> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        let command = Cli::command();
        let mut all: Vec<_> =
            command.get_subcommands().filter(|inner| !inner.is_hide_set()).map(Command::get_name).collect();
        grouped.sort_unstable();
        all.sort_unstable();
        assert_eq!(grouped, all);
        let help = super::grouped(command).render_help().to_string();
        assert!(help.contains("\nSecrets:\n  kv ") && help.contains("--address <URL>"), "{help}");
    }
}
