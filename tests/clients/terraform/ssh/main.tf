# The resources of the SSH engine. test_ssh.py runs it.

terraform {
  required_providers {
    vault = { source = "hashicorp/vault" }
  }
}

resource "vault_mount" "ssh" {
  path = "ssh"
  type = "ssh"
}

resource "vault_ssh_secret_backend_ca" "main" {
  backend              = vault_mount.ssh.path
  generate_signing_key = true
  key_type             = "ed25519"
}

resource "vault_ssh_secret_backend_role" "deploy" {
  backend                 = vault_mount.ssh.path
  name                    = "deploy"
  key_type                = "ca"
  allow_user_certificates = true
  allowed_users           = "deploy"
  default_user            = "deploy"
  default_extensions      = { permit-pty = "" }
  ttl                     = 600

  allowed_user_key_config {
    type    = "ed25519"
    lengths = [0]
  }
}

data "vault_ssh_secret_backend_sign" "one" {
  path       = vault_mount.ssh.path
  name       = vault_ssh_secret_backend_role.deploy.name
  public_key = vault_ssh_secret_backend_ca.main.public_key
}
