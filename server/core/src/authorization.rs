//! Authorization: ACL policies, Cedar rules, and the authorization for one operation on one secret.

pub mod decision;
pub mod rights;
pub mod secret;
