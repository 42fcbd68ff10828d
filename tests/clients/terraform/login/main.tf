# The provider without a token: it logs in with each auth method that ../setup creates, and reads a secret.

terraform {
  required_providers {
    vault = { source = "hashicorp/vault" }
  }
}

variable "role_id" { type = string }
variable "secret_id" { type = string }
variable "jwt" { type = string }
variable "cert_file" { type = string }
variable "key_file" { type = string }

provider "vault" {
  auth_login {
    path       = "auth/approle/login"
    parameters = { role_id = var.role_id, secret_id = var.secret_id }
  }
}

provider "vault" {
  alias = "userpass"
  auth_login_userpass {
    username = "ann"
    password = "correct horse"
  }
  # A child token has the policies of its parent, not those of the user's groups.
  skip_child_token = true
}

provider "vault" {
  alias = "jwt"
  auth_login_jwt {
    mount = "jobs"
    role  = "job"
    jwt   = var.jwt
  }
}

provider "vault" {
  alias = "cert"
  auth_login_cert {
    name      = "web"
    cert_file = var.cert_file
    key_file  = var.key_file
  }
}

data "vault_kv_secret_v2" "approle" {
  mount = "apps"
  name  = "shop/db"
}

data "vault_generic_secret" "userpass" {
  provider = vault.userpass
  path     = "apps/shop/db"
}

data "vault_generic_secret" "jwt" {
  provider = vault.jwt
  path     = "apps/shop/db"
}

data "vault_generic_secret" "cert" {
  provider = vault.cert
  path     = "apps/shop/db"
}

output "words" {
  sensitive = true
  value = [
    data.vault_kv_secret_v2.approle.data.word,
    data.vault_generic_secret.userpass.data.word,
    data.vault_generic_secret.jwt.data.word,
    data.vault_generic_secret.cert.data.word,
  ]
}
