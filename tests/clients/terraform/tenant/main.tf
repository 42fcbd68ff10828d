# A tenant's administrator manages it, with paths that the tenant `default` has, too.

terraform {
  required_providers {
    vault = { source = "hashicorp/vault" }
  }
}

provider "vault" {
  namespace = "shop"
}

resource "vault_mount" "secret" {
  path    = "secret"
  type    = "kv"
  options = { version = "2" }
}

resource "vault_kv_secret_v2" "app" {
  mount     = vault_mount.secret.path
  name      = "app"
  data_json = jsonencode({ word = "shop" })
}

resource "vault_policy" "app" {
  name   = "app"
  policy = "path \"secret/data/app\" { capabilities = [\"read\"] }"
}

resource "vault_auth_backend" "approle" {
  type = "approle"
}

resource "vault_approle_auth_backend_role" "app" {
  backend        = vault_auth_backend.approle.path
  role_name      = "app"
  role_id        = "app-id"
  token_policies = [vault_policy.app.name]
}

resource "vault_approle_auth_backend_role_secret_id" "app" {
  backend   = vault_auth_backend.approle.path
  role_name = vault_approle_auth_backend_role.app.role_name
}

output "secret_id" {
  value     = vault_approle_auth_backend_role_secret_id.app.secret_id
  sensitive = true
}
