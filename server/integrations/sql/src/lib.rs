//! Clients for PostgreSQL, MySQL and MariaDB that create, change and drop accounts. It keeps no stored state.
//!
//! A [`Database`] is made from [`Settings`], and has a pool of connections to the writable host. Each of its calls has a
//! timeout, and its [`Error`] says whether the call may have taken effect.
//!
//! [`registered`] runs a statement of an egress rule, as another account and apart from all that.

mod account;
mod call;
mod connection;
mod database;
mod error;
mod hash;
mod login;
mod membership;
mod mysql;
mod pool;
mod postgres;
pub mod registered;
mod sessions;
mod settings;
mod statements;
#[cfg(test)]
mod tests;
mod tls;
mod url;

pub use account::{Creation, NewAccount, PASSWORD_BYTES_MAX};
pub use database::{CALL_MAX, Database, OUTCOME_MAX, PreparedPassword, ServerInfo};
pub use error::{Error, ErrorKind};
pub use membership::{MemberUpdate, RoleProperty};
pub use settings::{CONNECTIONS_MAX, Kind, PasswordAuthentication, Settings, Tls};
pub use statements::STATEMENTS_BYTES_MAX;
pub use url::{HOSTS_MAX, URL_BYTES_MAX, addresses, mask_password};

/// Runs the parsers of connection URLs, statements and responses on arbitrary bytes, and asserts their invariants.
#[doc(hidden)]
pub fn fuzz_parsers(bytes: &[u8]) {
    let text = &String::from_utf8_lossy(bytes);
    registered::postgres::fuzz_response(bytes);
    registered::fuzz(text);
    assert!(!membership::split(text, " ON ").is_empty());
    for kind in [Kind::Postgres, Kind::MySql] {
        url::fuzz(kind, text);
        statements::fuzz(kind, text);
    }
}

/// Logs in to servers that send arbitrary bytes, and returns whether that succeeds with PostgreSQL.
#[doc(hidden)]
pub async fn fuzz_login(bytes: &[u8]) -> bool {
    if let Ok(rows) = mysql::Connection::fuzz(bytes).await {
        assert!(rows.concat().len() < bytes.len());
    }
    registered::postgres::fuzz_login(bytes).await
}
