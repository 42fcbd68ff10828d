# Resources that an operator typically manages with Terraform. `changed` alters the settings of nearly all of them.

terraform {
  required_providers {
    vault = { source = "hashicorp/vault" }
  }
}

variable "changed" { default = false }
variable "authority" { type = string }
variable "public_key" { type = string }

locals {
  word = var.changed ? "two" : "one"
  ttl  = var.changed ? 1200 : 600
}

# Mounts and secrets

resource "vault_mount" "v2" {
  path        = "apps"
  type        = "kv"
  options     = { version = "2" }
  description = local.word
}

resource "vault_mount" "v1" {
  path                      = "plain"
  type                      = "kv"
  default_lease_ttl_seconds = local.ttl
  max_lease_ttl_seconds     = 3600
  listing_visibility        = var.changed ? "unauth" : "hidden"
}

resource "vault_mount" "moved" {
  path = "team/${local.word}"
  type = "kv-v2"
}

resource "vault_mount" "transit" {
  path = "transit"
  type = "transit"
}

resource "vault_transit_secret_backend_key" "orders" {
  backend            = vault_mount.transit.path
  name               = "orders"
  deletion_allowed   = true
  exportable         = var.changed
  auto_rotate_period = local.ttl * 6
}

resource "vault_kv_secret_backend_v2" "apps" {
  mount                = vault_mount.v2.path
  max_versions         = var.changed ? 7 : 5
  delete_version_after = 86400
}

resource "vault_kv_secret_v2" "db" {
  mount               = vault_kv_secret_backend_v2.apps.mount
  name                = "shop/db"
  data_json           = jsonencode({ word = local.word, nested = { port = 5432 } })
  delete_all_versions = true
  custom_metadata {
    max_versions = 3
    data         = { owner = local.word }
  }
}

resource "vault_kv_secret_v2" "write_only" {
  mount                = vault_kv_secret_backend_v2.apps.mount
  name                 = "shop/key"
  data_json_wo         = jsonencode({ word = local.word })
  data_json_wo_version = var.changed ? 2 : 1
}

resource "vault_kv_secret" "plain" {
  path      = "${vault_mount.v1.path}/app"
  data_json = jsonencode({ word = local.word })
}

resource "vault_generic_secret" "generic" {
  path      = "${vault_kv_secret_backend_v2.apps.mount}/generic"
  data_json = jsonencode({ word = local.word })
}

# Policies and quotas

data "vault_policy_document" "reader" {
  rule {
    path         = "apps/data/shop/*"
    capabilities = var.changed ? ["read", "list"] : ["read"]
  }
  rule {
    path         = "auth/token/create"
    capabilities = ["update"]
    description  = "the provider works with a child of its token"
  }
}

resource "vault_policy" "reader" {
  name   = "reader"
  policy = data.vault_policy_document.reader.hcl
}

resource "vault_password_policy" "digits" {
  name   = "digits"
  policy = "length = ${var.changed ? 12 : 8}\nrule \"charset\" { charset = \"0123456789\" }"
}

resource "vault_quota_rate_limit" "apps" {
  name = "apps"
  path = "${vault_mount.v2.path}/"
  rate = local.ttl
}

# Auth methods and their roles

resource "vault_auth_backend" "approle" {
  type        = "approle"
  description = local.word
  tune {
    default_lease_ttl = "${local.ttl}s"
    max_lease_ttl     = "2h"
  }
}

resource "vault_approle_auth_backend_role" "deploy" {
  backend               = vault_auth_backend.approle.path
  role_name             = "deploy"
  token_policies        = [vault_policy.reader.name]
  token_ttl             = local.ttl
  token_bound_cidrs     = ["127.0.0.0/8"]
  secret_id_bound_cidrs = ["127.0.0.1/32"]
}

resource "vault_approle_auth_backend_role_secret_id" "deploy" {
  backend   = vault_auth_backend.approle.path
  role_name = vault_approle_auth_backend_role.deploy.role_name
  metadata  = jsonencode({ host = "build" })
}

resource "vault_approle_auth_backend_role_secret_id" "wrapped" {
  backend      = vault_auth_backend.approle.path
  role_name    = vault_approle_auth_backend_role.deploy.role_name
  wrapping_ttl = "1h"
}

resource "vault_approle_auth_backend_login" "deploy" {
  backend   = vault_auth_backend.approle.path
  role_id   = vault_approle_auth_backend_role.deploy.role_id
  secret_id = vault_approle_auth_backend_role_secret_id.deploy.secret_id
}

resource "vault_auth_backend" "userpass" {
  type = "userpass"
}

resource "vault_generic_endpoint" "ann" {
  path                 = "auth/${vault_auth_backend.userpass.path}/users/ann"
  data_json            = jsonencode({ password = "correct horse", token_ttl = local.ttl })
  ignore_absent_fields = true
}

resource "vault_jwt_auth_backend" "jobs" {
  path                   = "jobs"
  jwt_validation_pubkeys = [trimspace(var.public_key)]
  default_role           = local.word
  tune {
    max_lease_ttl = "2h"
  }
}

resource "vault_jwt_auth_backend_role" "job" {
  backend           = vault_jwt_auth_backend.jobs.path
  role_name         = "job"
  role_type         = "jwt"
  user_claim        = "sub"
  bound_audiences   = ["keyward"]
  bound_claims_type = "glob"
  bound_claims      = { ref = "main,release/*" }
  claim_mappings    = { ref = "branch" }
  token_policies    = [vault_policy.reader.name]
  token_ttl         = local.ttl
}

resource "vault_auth_backend" "cert" {
  type = "cert"
}

resource "vault_cert_auth_backend_role" "web" {
  backend              = vault_auth_backend.cert.path
  name                 = "web"
  certificate          = var.authority
  allowed_common_names = ["web"]
  token_policies       = [vault_policy.reader.name]
  token_ttl            = local.ttl
}

resource "vault_auth_backend" "kubernetes" {
  type = "kubernetes"
  path = "cluster"
}

resource "vault_kubernetes_auth_backend_config" "cluster" {
  backend            = vault_auth_backend.kubernetes.path
  kubernetes_host    = "https://${local.word}.invalid"
  kubernetes_ca_cert = var.changed ? var.authority : null

  disable_local_ca_jwt = !var.changed
}

resource "vault_kubernetes_auth_backend_role" "web" {
  backend                          = vault_auth_backend.kubernetes.path
  role_name                        = "web"
  bound_service_account_names      = ["web"]
  bound_service_account_namespaces = ["shop", local.word]
  audience                         = "keyward"
  token_policies                   = [vault_policy.reader.name]
}

resource "vault_token_auth_backend_role" "service" {
  role_name        = "service"
  allowed_policies = [vault_policy.reader.name]
  orphan           = true
  token_period     = local.ttl
}

resource "vault_token" "service" {
  role_name = vault_token_auth_backend_role.service.role_name
  policies  = [vault_policy.reader.name]
  renewable = true
  metadata  = { purpose = "test" }
}

# Identity: ann reads as a member of a group.

resource "vault_identity_entity" "ann" {
  name     = "ann"
  metadata = { word = local.word }
}

resource "vault_identity_entity_alias" "ann" {
  name           = "ann"
  mount_accessor = vault_auth_backend.userpass.accessor
  canonical_id   = vault_identity_entity.ann.id
}

resource "vault_identity_group" "readers" {
  name              = "readers"
  policies          = [vault_policy.reader.name]
  member_entity_ids = [vault_identity_entity.ann.id]
  metadata          = { word = local.word }
}

resource "vault_identity_group" "external" {
  name              = "external"
  type              = "external"
  external_policies = true
}

resource "vault_identity_group_policies" "external" {
  group_id = vault_identity_group.external.id
  policies = [local.word]
}

resource "vault_identity_group_alias" "external" {
  name           = local.word
  mount_accessor = vault_jwt_auth_backend.jobs.accessor
  canonical_id   = vault_identity_group.external.id
}

output "secret_id" {
  value     = vault_approle_auth_backend_role_secret_id.deploy.secret_id
  sensitive = true
}

output "token" {
  value     = vault_token.service.client_token
  sensitive = true
}
