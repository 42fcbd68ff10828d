//! Accounts, and the rules for their names and passwords.

use keyward_model::{Secret, Timestamp};

use crate::{Error, Kind};

/// The longest password. MySQL's `caching_sha2_password` accepts no more.
pub const PASSWORD_BYTES_MAX: usize = 256;

/// An account to create.
#[derive(Clone, Copy, Debug)]
pub struct NewAccount<'a> {
    /// Its name; see [`Kind::check_new_name`].
    pub name: &'a str,
    /// Its password.
    pub password: &'a Secret<String>,
    /// The value of `{{expiration}}`, and the end of the password's validity in PostgreSQL. `None` is never.
    pub expiration: Option<Timestamp>,
    /// The way to create it.
    pub creation: Creation<'a>,
}

/// The way to create an account.
#[derive(Clone, Copy, Debug)]
pub enum Creation<'a> {
    /// An operator's `creation_statements`.
    Statements(&'a [String]),
    /// As a member of this existing role. In PostgreSQL its sessions act as the role, which therefore owns the objects
    /// that they create. In MySQL and MariaDB it is the default role, and the account's host is `%`.
    MemberOf(&'a str),
}

impl Kind {
    /// The longest name of an account in bytes that every server of this kind accepts.
    pub const fn name_max(self) -> usize {
        match self {
            Self::Postgres => 63,
            Self::MySql => 32,
        }
    }

    /// Checks the name of an account to create. A name that is too long only for MySQL is left to the server, since
    /// MariaDB accepts it.
    ///
    /// # Errors
    /// It fails [`Kind::check_name`], or has a character other than ASCII letters, digits and `_-.@+:`.
    pub fn check_new_name(self, name: &str) -> Result<(), Error> {
        self.check_name(name)?;
        if name.chars().all(is_name_character) {
            return Ok(());
        }
        Err(Error::invalid("the name of a new account may have only letters, digits and `_-.@+:`"))
    }

    /// Checks the name of an existing account or role.
    ///
    /// # Errors
    /// It is empty or too long, or has a control character.
    pub fn check_name(self, name: &str) -> Result<(), Error> {
        // PostgreSQL would cut a longer name, which may then be that of another account.
        let limit = if self == Self::Postgres { self.name_max() } else { 128 };
        if name.is_empty() || name.len() > limit {
            return Err(Error::invalid(format!("the name of an account or role must have 1 to {limit} bytes")));
        }
        if name.contains(char::is_control) {
            return Err(Error::invalid("the name of an account or role must not have control characters"));
        }
        Ok(())
    }
}

fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || "_-.@+:".contains(character)
}

pub(crate) fn check_password(password: &Secret<String>) -> Result<(), Error> {
    let password = password.expose();
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
        return Err(Error::invalid(format!("a database password must have 1 to {PASSWORD_BYTES_MAX} bytes")));
    }
    if password.contains(char::is_control) {
        return Err(Error::invalid("a database password must not have control characters"));
    }
    Ok(())
}

/// Formats a time as Vault does for `{{expiration}}`.
pub(crate) fn expiration_text(expiration: Option<Timestamp>) -> String {
    let Some(expiration) = expiration else { return "infinity".to_owned() };
    let text = expiration.rfc3339().replace('T', " ");
    format!("{}+0000", text.split(['.', 'Z']).next().unwrap_or_default())
}
