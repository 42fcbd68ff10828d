//! The checks of new rules that need a connector, the secret or this node's settings.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use keyward_api::egress::{Argument, Command, Driver, Rule, Scheme, Statement, TlsVersion, ValueType};
use keyward_cedar::Attributes;
use keyward_connectors::Typed;
use keyward_connectors::ssh::{HostKey, Template};
use keyward_core::authorization::secret::ReadMetadata;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_egress::rule::{self, Networks, WILDCARD_CLASSIFICATION_MAX};
use keyward_outbound::egress::{Blocked, Filter};
use keyward_secrets::store::{KV2, SecretStore, lookup};
use keyward_sql::Kind;
use keyward_sql::registered::count_parameters;

use super::is_folder;
use crate::network;

/// The most parameters of a statement.
const PARAMETERS_MAX: usize = 64;
/// The greatest `max_rows`.
const ROWS_MAX: u32 = 100_000;

/// Checks rules and returns their canonical forms, in which every parameter and argument has a type.
pub(super) fn normalize(rules: Vec<Rule>) -> Result<Vec<Rule>, Refusal> {
    let mut rules = rule::normalize(rules).map_err(Refusal::malformed)?;
    for (index, rule) in rules.iter_mut().enumerate() {
        complete(rule).map_err(|message| Refusal::malformed(format!("rule {}: {message}", index + 1)))?;
    }
    Ok(rules)
}

/// Refuses rules that must not be set at `path`, and returns warnings about likely mistakes. Rules that are among
/// `before` pass, so that one that has become unusable does not prevent other changes.
pub(super) fn review(
    context: &Context<'_>,
    mount: &Arc<Mount>,
    path: &str,
    rules: &[Rule],
    before: &[Rule],
) -> Result<Vec<String>, Refusal> {
    let filter = network::filter(context.worker)?;
    let mut warnings = Vec::new();
    for rule in rules.iter().filter(|rule| !before.contains(rule)) {
        let id = &rule.id;
        if rule::is_wildcard(&rule.host) {
            let text = format!("rule `{id}` has a wildcard, which applies only to secrets of classification 0 or 1");
            if is_folder(path) {
                warnings.push(text);
            } else if classification(context.worker, mount, path)? > WILDCARD_CLASSIFICATION_MAX {
                return Err(Refusal::malformed(format!("{text}: name each host, or classify the secret first")));
            }
        }

        if rule.placements.iter().any(|placement| placement == "body") {
            warnings.push(format!(
                "rule `{id}` allows the secret anywhere in a body, even in a message that the target publishes: \
                 replace `body` with `body:FIELD`"
            ));
        }

        // A rule that may not use plain HTTP is refused. A host that is blocked for another reason gets a warning.
        match check_literal(&filter, rule) {
            Err(blocked @ (Blocked::Loopback | Blocked::Plain)) if rule.scheme == Some(Scheme::Http) => {
                return Err(Refusal::malformed(format!("rule `{id}` cannot use plain HTTP: {}", blocked.text())));
            }
            Err(blocked) => warnings.push(format!("this node refuses the host of rule `{id}`: {}", blocked.text())),
            Ok(()) => {}
        }
    }

    if !mount.serves_values() {
        warnings.push("calls name secrets by URI, which those of this mount lack: upgrade it to KV version 2".into());
    }
    if before.is_empty() && is_absent(context, mount, path)? {
        warnings.push("there is no secret at this path yet; the name of a folder ends with a slash".into());
    }
    Ok(warnings)
}

/// The classification that wildcards are checked against. Folders, roles and external secrets have the default one.
pub(super) fn classification(worker: &Worker, mount: &Mount, path: &str) -> Result<u8, Refusal> {
    if mount.kind != KV2 || is_folder(path) {
        return Ok(Attributes::DEFAULT.classification);
    }
    #[expect(clippy::disallowed_methods, reason = "it decides whether a rule with a wildcard applies")]
    let attributes = lookup::attributes(worker, mount, path)?;
    Ok(attributes.classification)
}

/// Whether there is no such secret. False if the caller may not read its metadata, so that a warning reveals nothing.
fn is_absent(context: &Context<'_>, mount: &Arc<Mount>, path: &str) -> Result<bool, Refusal> {
    if mount.kind != KV2 || is_folder(path) {
        return Ok(false);
    }
    let Some(readable) = context.authorizer()?.try_authorize_detail(mount, path, ReadMetadata)? else {
        return Ok(false);
    };
    Ok(SecretStore::record(&readable)?.is_none())
}

/// Applies the address filter as far as that needs no resolver.
fn check_literal(filter: &Filter, rule: &Rule) -> Result<(), Blocked> {
    let localhost = (rule.host == "localhost").then_some(IpAddr::V4(Ipv4Addr::LOCALHOST));
    let ip = rule.host.parse().ok().or(localhost);
    let is_plain = rule.scheme == Some(Scheme::Http);
    if is_plain && !filter.is_development && !ip.is_some_and(|ip: IpAddr| ip.is_loopback()) {
        return Err(Blocked::Plain);
    }
    let Some(ip) = ip else { return Ok(()) };
    filter.check(SocketAddr::new(ip, rule.port), Networks::of(rule).as_network(), is_plain).map(drop)
}

/// Checks the parts of a rule that belong to SQL and SSH, and puts them into their canonical form.
fn complete(rule: &mut Rule) -> Result<(), String> {
    let kind = if rule.driver == Some(Driver::Mysql) { Kind::MySql } else { Kind::Postgres };
    if kind == Kind::MySql && (!rule.tls.spki_pins.is_empty() || rule.tls.min == TlsVersion::V1_3) {
        return Err("the MySQL driver cannot enforce `spki_pins` or `min`: restrict `ca_pem` instead".into());
    }

    for statement in &mut rule.statements {
        complete_statement(kind, statement).map_err(|message| format!("the statement `{}` {message}", statement.id))?;
    }

    for command in &mut rule.commands {
        complete_command(command).map_err(|message| format!("the command `{}` {message}", command.id))?;
    }

    for text in std::mem::take(&mut rule.host_keys) {
        let key =
            HostKey::parse(&text).ok_or("each of `host_keys` must be a public key, or a fingerprint `SHA256:…`")?;
        if !rule.host_keys.contains(&key.to_string()) {
            rule.host_keys.push(key.to_string());
        }
    }

    Ok(())
}

fn complete_statement(kind: Kind, statement: &mut Statement) -> Result<(), String> {
    statement.text = statement.text.trim().to_owned();
    let count = count_parameters(kind, &statement.text)?;
    if count > PARAMETERS_MAX {
        return Err(format!("has more than {PARAMETERS_MAX} parameters"));
    }

    if statement.params.is_empty() {
        statement.params = vec![ValueType::String; count];
    }

    if statement.params.len() != count {
        return Err(format!("has {count} parameters, but `params` gives {} types", statement.params.len()));
    }
    if statement.max_rows.is_some_and(|rows| !(1..=ROWS_MAX).contains(&rows)) {
        return Err(format!("needs a `max_rows` from 1 to {ROWS_MAX}"));
    }
    Ok(())
}

/// Also puts the arguments into the order of the template.
fn complete_command(command: &mut Command) -> Result<(), String> {
    let template = Template::parse(&command.template).map_err(|message| format!("has a template that {message}"))?;
    let mut given = std::mem::take(&mut command.args);
    for name in template.names() {
        if command.args.iter().all(|known| known.name != name) {
            let found = given.iter().position(|argument| argument.name == name).map(|at| given.swap_remove(at));
            command.args.push(found.unwrap_or_else(|| Argument { name: name.to_owned(), ..Argument::default() }));
        }
    }

    if !given.is_empty() {
        return Err("lists an argument twice, or one that its template lacks".into());
    }

    let has_type = |argument: &Argument| {
        argument.values.iter().all(|value| Typed::read(argument.value_type, &value.as_str().into()).is_some())
    };
    if command.args.iter().all(has_type) {
        Ok(())
    } else {
        Err("lists a value of another type than its argument".into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl";

    fn sql(statement: Value) -> Value {
        let mut rule = json!({ "connector": "sql", "driver": "postgres", "host": "db.example", "port": 5432 });
        rule["statements"] = Value::Array(vec![statement]);
        rule
    }

    fn ssh(keys: &[&str], command: Value) -> Value {
        let mut rule = json!({ "connector": "ssh", "host": "a.example", "port": 22, "user": "u", "host_keys": keys });
        rule["commands"] = Value::Array(vec![command]);
        rule
    }

    fn normalized(rule: Value) -> Result<Value, String> {
        let rules = normalize(vec![serde_json::from_value(rule).unwrap()]).map_err(|refusal| refusal.to_string())?;
        Ok(json!(rules[0]))
    }

    #[test]
    fn parameters_and_arguments_are_strings_unless_they_have_a_type() {
        let rule = normalized(sql(json!({ "id": "a", "text": "SELECT $1, $2" }))).unwrap();
        assert_eq!(rule["statements"][0]["params"], json!(["string", "string"]));
        let lines = json!({ "name": "lines", "type": "integer" });
        let command = json!({ "id": "a", "template": "log {{arg:unit}} {{arg:lines}}", "args": [lines] });
        let rule = normalized(ssh(&[&format!("a.example {KEY}\r\n"), &format!("{KEY} root@a")], command)).unwrap();
        assert_eq!(rule["commands"][0]["args"], json!([{ "name": "unit", "type": "string" }, lines]));
        assert_eq!(rule["host_keys"], json!([KEY]));
        assert_eq!(normalized(rule.clone()).unwrap(), rule);
    }

    #[test]
    fn statements_commands_and_keys_are_checked_when_they_are_registered() {
        let with = |argument: Value| ssh(&[KEY], json!({ "id": "a", "template": "log {{arg:n}}", "args": [argument] }));
        for (rule, cause) in [
            (sql(json!({ "id": "a", "text": "SELECT 1; SELECT 2" })), "the statement `a` is followed by another"),
            (sql(json!({ "id": "a", "text": "SELECT $2", "params": ["integer"] })), "has 2 parameters"),
            (sql(json!({ "id": "a", "text": "SELECT $65" })), "more than 64"),
            (sql(json!({ "id": "a", "text": "SELECT 1", "max_rows": 0 })), "`max_rows`"),
            (ssh(&["ssh-ed25519 AAAA"], json!({ "id": "a", "template": "id" })), "`host_keys`"),
            (ssh(&[KEY], json!({ "id": "a", "template": "" })), "the command `a` has a template"),
            (with(json!({ "name": "other" })), "its template lacks"),
            (with(json!({ "name": "n", "type": "integer", "values": ["x"] })), "another type"),
        ] {
            let message = normalized(rule).expect_err(cause);
            assert!(message.contains(cause), "{message}");
        }
    }
}
