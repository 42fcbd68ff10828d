# Data sources for the resources that ../setup creates.

terraform {
  required_providers {
    vault = { source = "hashicorp/vault" }
  }
}

data "vault_kv_secret_v2" "first" {
  mount   = "apps"
  name    = "shop/db"
  version = 1
}

data "vault_kv_secret_subkeys_v2" "db" {
  mount = "apps"
  name  = "shop/db"
}

data "vault_kv_secrets_list_v2" "shop" {
  mount = "apps"
  name  = "shop"
}

data "vault_kv_secret" "plain" { path = "plain/app" }
data "vault_kv_secrets_list" "plain" { path = "plain" }
data "vault_generic_secret" "generic" { path = "apps/generic" }
data "vault_auth_backend" "approle" { path = "approle" }
data "vault_auth_backends" "jwt" { type = "jwt" }
data "vault_approle_auth_backend_role_id" "deploy" { role_name = "deploy" }
data "vault_kubernetes_auth_backend_config" "cluster" { backend = "cluster" }
data "vault_identity_entity" "ann" { entity_name = "ann" }
data "vault_identity_group" "readers" { group_name = "readers" }
data "vault_raft_autopilot_state" "cluster" {}

data "vault_kubernetes_auth_backend_role" "web" {
  backend   = "cluster"
  role_name = "web"
}

ephemeral "vault_kv_secret_v2" "key" {
  mount = "apps"
  name  = "shop/key"
  lifecycle {
    postcondition {
      condition     = self.data.word == "two"
      error_message = "The write-only secret did not change."
    }
  }
}

output "found" {
  sensitive = true
  value = {
    first      = data.vault_kv_secret_v2.first.data.word
    owner      = data.vault_kv_secret_v2.first.custom_metadata.owner
    subkeys    = jsondecode(data.vault_kv_secret_subkeys_v2.db.data_json)
    names      = concat(data.vault_kv_secrets_list_v2.shop.names, data.vault_kv_secrets_list.plain.names)
    plain      = data.vault_kv_secret.plain.data.word
    generic    = data.vault_generic_secret.generic.data.word
    ttl        = data.vault_auth_backend.approle.default_lease_ttl_seconds
    jwt        = data.vault_auth_backends.jwt.paths
    role_id    = data.vault_approle_auth_backend_role_id.deploy.role_id
    host       = data.vault_kubernetes_auth_backend_config.cluster.kubernetes_host
    namespaces = data.vault_kubernetes_auth_backend_role.web.bound_service_account_namespaces
    member     = contains(data.vault_identity_entity.ann.group_ids, data.vault_identity_group.readers.group_id)
    healthy    = data.vault_raft_autopilot_state.cluster.healthy
  }
}
