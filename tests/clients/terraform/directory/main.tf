# An LDAP method, and identity tokens for its users.

terraform {
  required_providers {
    vault = { source = "hashicorp/vault" }
  }
}

variable "url" {}
variable "password" {}
variable "ttl" { default = 600 }

resource "vault_ldap_auth_backend" "staff" {
  url       = var.url
  binddn    = "uid=service,ou=people,dc=example,dc=org"
  bindpass  = var.password
  userdn    = "ou=people,dc=example,dc=org"
  userattr  = "uid"
  groupdn   = "ou=groups,dc=example,dc=org"
  token_ttl = var.ttl
}

resource "vault_ldap_auth_backend_group" "dev" {
  backend   = vault_ldap_auth_backend.staff.path
  groupname = "dev"
  policies  = ["tokens"]
}

resource "vault_ldap_auth_backend_user" "ann" {
  backend  = vault_ldap_auth_backend.staff.path
  username = "ann"
  groups   = ["dev"]
}

resource "vault_identity_oidc" "issuer" {
  issuer = "https://id.invalid"
}

resource "vault_identity_oidc_key" "cloud" {
  name      = "cloud"
  algorithm = "ES256"
}

resource "vault_identity_oidc_role" "cloud" {
  name     = "cloud"
  key      = vault_identity_oidc_key.cloud.name
  ttl      = var.ttl
  template = "{\"name\": {{identity.entity.name}}}"
}

resource "vault_identity_oidc_key_allowed_client_id" "cloud" {
  key_name          = vault_identity_oidc_key.cloud.name
  allowed_client_id = vault_identity_oidc_role.cloud.client_id
}
