//! The SQL statements and SSH commands that a rule registers.

use std::ops::Not;

use serde::{Deserialize, Serialize};

/// The kind of a database server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = SqlDriver))]
pub enum Driver {
    /// PostgreSQL.
    #[serde(alias = "postgresql")]
    Postgres,
    /// MySQL or MariaDB.
    #[serde(alias = "mariadb")]
    Mysql,
}

impl Driver {
    /// Its name in the API and in a URL.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::Mysql => "mysql",
        }
    }
}

/// A registered SQL statement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = SqlStatement))]
pub struct Statement {
    /// The `statement_id` of a request.
    #[cfg_attr(test, schema(required = true))]
    pub id: String,
    /// One statement, with the driver's own parameter marks: `$1` or `?`.
    #[cfg_attr(test, schema(required = true))]
    pub text: String,
    /// The type of each parameter.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub params: Vec<ValueType>,
    /// The most rows that are returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_rows: Option<u32>,
    /// Whether it may change data. Other statements run in a read-only transaction.
    #[serde(skip_serializing_if = "Not::not")]
    pub write: bool,
}

/// A registered SSH command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = SshCommand))]
pub struct Command {
    /// The `command_id` of a request.
    #[cfg_attr(test, schema(required = true))]
    pub id: String,
    /// The command line, in which `{{arg:NAME}}` stands for a quoted argument.
    #[cfg_attr(test, schema(required = true))]
    pub template: String,
    /// Its arguments.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<Argument>,
}

/// An argument of a command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = SshArgument))]
pub struct Argument {
    /// Its name in the template and in a request's `args`.
    #[cfg_attr(test, schema(required = true))]
    pub name: String,
    /// Its type.
    #[serde(rename = "type")]
    pub value_type: ValueType,
    /// If not empty, the only values that it may have.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<String>,
}

/// The type of a statement's parameter or a command's argument.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = ParameterType))]
pub enum ValueType {
    /// Any text.
    #[default]
    #[serde(alias = "text")]
    String,
    /// A whole number of 64 bits.
    #[serde(alias = "int")]
    Integer,
    /// A decimal number.
    Number,
    /// `true` or `false`.
    #[serde(alias = "bool")]
    Boolean,
}

impl ValueType {
    /// Its name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Integer => "integer",
            Self::Number => "number",
            Self::Boolean => "boolean",
        }
    }
}
