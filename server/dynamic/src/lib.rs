//! Vault's database secrets engine: connections, roles, static roles and their credentials.
