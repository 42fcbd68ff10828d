variable "endpoint" {}
variable "access_key" {}
variable "secret_key" {}
variable "role" {}
variable "ttl" { default = 900 }

resource "vault_auth_backend" "aws" {
  type = "aws"
  path = "terraform"
}

resource "vault_aws_auth_backend_client" "aws" {
  backend                    = vault_auth_backend.aws.path
  access_key                 = var.access_key
  secret_key                 = var.secret_key
  ec2_endpoint               = var.endpoint
  iam_endpoint               = var.endpoint
  sts_endpoint               = var.endpoint
  sts_region                 = "us-east-1"
  iam_server_id_header_value = "server-${var.ttl}"
}

resource "vault_aws_auth_backend_config_identity" "aws" {
  backend      = vault_auth_backend.aws.path
  iam_alias    = "unique_id"
  iam_metadata = ["canonical_arn", "account_id"]
}

resource "vault_aws_auth_backend_sts_role" "other" {
  backend     = vault_auth_backend.aws.path
  account_id  = "210987654321"
  sts_role    = "arn:aws:iam::210987654321:role/lookup"
  external_id = "id-${var.ttl}"
}

resource "vault_aws_auth_backend_role" "web" {
  backend                  = vault_aws_auth_backend_client.aws.backend
  role                     = "web"
  bound_iam_principal_arns = [var.role]
  token_policies           = ["app"]
  token_ttl                = var.ttl
}

resource "vault_aws_secret_backend" "aws" {
  path                      = "terraform"
  access_key                = var.access_key
  secret_key                = var.secret_key
  iam_endpoint              = var.endpoint
  sts_endpoint              = var.endpoint
  default_lease_ttl_seconds = var.ttl
}

resource "vault_aws_secret_backend_role" "web" {
  backend         = vault_aws_secret_backend.aws.path
  name            = "web"
  credential_type = "assumed_role"
  role_arns       = [var.role]
  session_tags    = { team = "shop" }
  default_sts_ttl = var.ttl
  policy_document = jsonencode({ Version = "2012-10-17", Statement = [{ Effect = "Allow", Action = "s3:*", Resource = "*" }] })
}
