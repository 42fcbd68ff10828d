//! Turns the parameters of a plugin into the settings of a client.

use std::sync::Arc;
use std::time::Duration;

use keyward_model::text::without_mark;
use keyward_model::{OsEntropy, Secret};
use keyward_outbound::Restriction;
use keyward_sql::{Database, Kind, PasswordAuthentication, Settings, Tls};
use keyward_wire::duration;
use keyward_wire::fields::parse_bool;
use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::{Connection, URL};

const POSTGRES_TEMPLATE: &str = r#"{{ printf "v-%s-%s-%s-%s" (.DisplayName | truncate 20) (.RoleName | truncate 8) (random 20) (unix_time) | truncate 63 }}"#;
const MYSQL_TEMPLATE: &str = r#"{{ printf "v-%s-%s-%s-%s" (.DisplayName | truncate 10) (.RoleName | truncate 10) (random 20) (unix_time) | truncate 32 }}"#;
/// For the other three MySQL plugins, whose servers may allow only 16 characters.
const SHORT_TEMPLATE: &str = r#"{{ printf "v-%s-%s" (.RoleName | truncate 4) (random 20) | truncate 16 }}"#;

impl Connection {
    /// Makes a client that logs in as the admin with `password`. It does not connect yet.
    pub(crate) fn client(
        &self,
        password: &str,
        strict: bool,
        restriction: Option<Restriction>,
    ) -> Result<Database, String> {
        if self.secret(URL).is_empty() {
            return Err("connection_url cannot be empty".into());
        }

        match &*self.text("auth_type")? {
            "" | "usernamepassword" => {}
            other => return Err(format!("invalid auth_type: {other}")),
        }

        if self.flag("self_managed")? {
            return Err("self_managed is not supported: give the connection an admin".into());
        }

        let authentication = self.text("password_authentication")?;
        let key = |name| Some(self.secret(name)).filter(|key| !key.is_empty()).map(|key| Secret::new(key.to_owned()));
        let settings = Settings {
            tls: Tls {
                ca: self.text("tls_ca")?,
                certificate: self.text("tls_certificate")?,
                private_key: key("private_key"),
                certificate_key: key("tls_certificate_key"),
                server_name: self.text("tls_server_name")?,
                skip_verify: self.flag("tls_skip_verify")?,
            },
            max_open_connections: self.number("max_open_connections")?,
            max_idle_connections: self.number("max_idle_connections")?,
            max_connection_lifetime: self.lifetime()?,
            password_authentication: PasswordAuthentication::parse(&authentication)
                .ok_or_else(|| format!("'{authentication}' is not a valid password authentication type"))?,
            strict,
            restriction,
            ..Settings::new(self.kind(), self.secret(URL), &self.unescape(&self.text("username")?), password)
        };
        Database::new(&settings, Arc::new(OsEntropy)).map_err(|error| error.message)
    }

    /// The operator's template of account names.
    pub(crate) fn own_username_template(&self) -> Option<&str> {
        self.details.get("username_template").and_then(Value::as_str).filter(|template| !template.trim().is_empty())
    }

    /// The template of account names: the operator's, or the default of the plugin.
    pub(crate) fn username_template(&self) -> &str {
        match self.own_username_template() {
            Some(template) => without_mark(template).trim(),
            _ if self.kind() == Kind::Postgres => POSTGRES_TEMPLATE,
            _ if self.plugin_name == "mysql-database-plugin" => MYSQL_TEMPLATE,
            _ => SHORT_TEMPLATE,
        }
    }

    /// A parameter of the plugin as text; empty if it is absent.
    pub(crate) fn text(&self, name: &str) -> Result<String, String> {
        match self.details.get(name) {
            None | Some(Value::Null) => Ok(String::new()),
            Some(Value::String(text)) => Ok(text.clone()),
            Some(Value::Array(_) | Value::Object(_)) => Err(format!("{name} must not be a list or an object")),
            Some(scalar) => Ok(scalar.to_string()),
        }
    }

    /// With `disable_escaping`, Vault puts the admin's name and password into a URL as they are, so they come escaped.
    pub(super) fn unescape(&self, text: &str) -> String {
        let is_url = self.kind() == Kind::Postgres && self.secret(URL).contains("://");
        let is_escaped = is_url && self.flag("disable_escaping") == Ok(true);
        if !is_escaped {
            return text.to_owned();
        }
        percent_decode_str(text).decode_utf8().unwrap_or(text.into()).into_owned()
    }

    fn flag(&self, name: &str) -> Result<bool, String> {
        match self.text(name)?.trim() {
            "" => Ok(false),
            text => parse_bool(text).ok_or_else(|| format!("cannot parse '{name}' as bool")),
        }
    }

    fn number(&self, name: &str) -> Result<i64, String> {
        match self.text(name)?.trim() {
            "" => Ok(0),
            text => text.parse().map_err(|_| format!("cannot parse '{name}' as int")),
        }
    }

    fn lifetime(&self) -> Result<Duration, String> {
        let nanos = match self.text("max_connection_lifetime")?.trim() {
            "" => 0,
            text => duration::parse(text).map_err(|why| format!("invalid max_connection_lifetime: {why}"))?,
        };
        Ok(Duration::from_nanos(nanos.try_into().unwrap_or(0)))
    }
}
