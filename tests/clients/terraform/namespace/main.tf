# The cluster's operator creates a tenant, and gets no right to its secrets.

terraform {
  required_providers {
    vault = { source = "hashicorp/vault" }
  }
}

variable "cost_centre" { default = "one" }

resource "vault_namespace" "shop" {
  path            = "shop"
  custom_metadata = { cost_centre = var.cost_centre }
}

output "path" { value = vault_namespace.shop.path_fq }
