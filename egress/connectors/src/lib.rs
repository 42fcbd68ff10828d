//! Clients that make one LDAP or SSH call with a secret.
