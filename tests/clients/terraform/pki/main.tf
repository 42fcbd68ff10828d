# A root and an intermediate in two mounts, with a role and its certificates.

terraform {
  required_providers {
    vault = { source = "hashicorp/vault" }
  }
}

variable "ttl" { type = number }

resource "vault_mount" "pki" {
  for_each = toset(["top", "sub"])
  path     = each.key
  type     = "pki"
}

locals {
  top = vault_mount.pki["top"].path
  sub = vault_mount.pki["sub"].path
}

resource "vault_pki_secret_backend_root_cert" "root" {
  backend     = local.top
  type        = "internal"
  common_name = "Root CA"
  key_type    = "ec"
  key_bits    = 256
}

resource "vault_pki_secret_backend_key" "sub" {
  backend  = local.sub
  type     = "internal"
  key_name = "sub"
  key_type = "ec"
}

resource "vault_pki_secret_backend_intermediate_cert_request" "sub" {
  backend     = local.sub
  type        = "existing"
  key_ref     = vault_pki_secret_backend_key.sub.key_id
  common_name = "Issuing CA"
}

resource "vault_pki_secret_backend_root_sign_intermediate" "sub" {
  backend               = local.top
  issuer_ref            = vault_pki_secret_backend_root_cert.root.issuer_id
  csr                   = vault_pki_secret_backend_intermediate_cert_request.sub.csr
  common_name           = "Issuing CA"
  permitted_dns_domains = ["example.com"]
  revoke                = true
}

resource "vault_pki_secret_backend_intermediate_set_signed" "sub" {
  backend     = local.sub
  certificate = vault_pki_secret_backend_root_sign_intermediate.sub.certificate_bundle
}

resource "vault_pki_secret_backend_issuer" "sub" {
  backend                 = local.sub
  issuer_ref              = vault_pki_secret_backend_intermediate_set_signed.sub.imported_issuers[0]
  issuer_name             = "sub"
  leaf_not_after_behavior = "truncate"
}

resource "vault_pki_secret_backend_config_issuers" "sub" {
  backend                       = local.sub
  default                       = vault_pki_secret_backend_issuer.sub.issuer_id
  default_follows_latest_issuer = true
}

resource "vault_pki_secret_backend_config_cluster" "sub" {
  backend = local.sub
  path    = "https://ca.example.com/v1/sub"
}

resource "vault_pki_secret_backend_config_urls" "sub" {
  backend                 = vault_pki_secret_backend_config_cluster.sub.backend
  crl_distribution_points = ["{{cluster_path}}/issuer/{{issuer_id}}/crl/der"]
  enable_templating       = true
}

resource "vault_pki_secret_backend_crl_config" "sub" {
  backend = local.sub
  expiry  = "48h"
}

resource "vault_pki_secret_backend_role" "web" {
  backend             = vault_pki_secret_backend_config_urls.sub.backend
  name                = "web"
  issuer_ref          = vault_pki_secret_backend_issuer.sub.issuer_name
  ttl                 = var.ttl
  allowed_domains     = ["example.com"]
  allow_subdomains    = true
  use_csr_common_name = false
  key_type            = "ec"
  key_bits            = 256
  policy_identifier {
    oid = "1.2.3"
    cps = "https://example.com/cps"
  }
}

resource "vault_pki_secret_backend_cert" "web" {
  backend     = local.sub
  name        = vault_pki_secret_backend_role.web.name
  common_name = "web.example.com"
  revoke      = true
}

resource "vault_pki_secret_backend_sign" "api" {
  backend     = local.sub
  name        = vault_pki_secret_backend_role.web.name
  csr         = vault_pki_secret_backend_intermediate_cert_request.sub.csr
  common_name = "api.example.com"
}

data "vault_pki_secret_backend_issuer" "sub" {
  backend    = local.sub
  issuer_ref = vault_pki_secret_backend_issuer.sub.issuer_id
}

output "chain" {
  value = concat([vault_pki_secret_backend_cert.web.certificate], data.vault_pki_secret_backend_issuer.sub.ca_chain)
}
