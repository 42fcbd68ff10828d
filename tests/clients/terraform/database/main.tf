# The resources of the database engine. tests/suites/interop/database/clients.rs runs it.

terraform {
  required_providers {
    vault = { source = "hashicorp/vault" }
  }
}

variable "url" { type = string }
variable "ca" { type = string }
variable "password" { type = string }

resource "vault_mount" "db" {
  path = "db"
  type = "database"
}

resource "vault_database_secret_backend_connection" "main" {
  backend       = vault_mount.db.path
  name          = "main"
  allowed_roles = ["app", "fixed"]

  postgresql {
    connection_url          = var.url
    tls_ca                  = var.ca
    username                = "admin"
    password                = var.password
    max_connection_lifetime = 300
    username_template       = "tf-{{.RoleName}}-{{random 12}}"
  }
}

resource "vault_database_secret_backend_role" "app" {
  backend             = vault_mount.db.path
  name                = "app"
  db_name             = vault_database_secret_backend_connection.main.name
  creation_statements = ["CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}';"]
  default_ttl         = 600
}

resource "vault_database_secret_backend_static_role" "fixed" {
  backend         = vault_mount.db.path
  name            = "fixed"
  db_name         = vault_database_secret_backend_connection.main.name
  username        = "fixed"
  rotation_period = 86400
}

resource "vault_database_secrets_mount" "all" {
  path = "all"

  postgresql {
    name                    = "postgres"
    connection_url          = var.url
    tls_ca                  = var.ca
    username                = "admin"
    password                = var.password
    password_authentication = "scram-sha-256"
    allowed_roles           = ["*"]
  }

  mysql {
    name              = "mysql"
    connection_url    = "{{username}}:{{password}}@tcp(db.invalid:3306)/"
    username          = "admin"
    password          = var.password
    verify_connection = false
  }
}
