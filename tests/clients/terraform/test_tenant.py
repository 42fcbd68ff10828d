"""Terraform creates a tenant as the operator, and fills it as its administrator. Needs ../logins on the PYTHONPATH."""

import unittest

from harness import Node
from test_terraform import Configuration


class Tenant(unittest.TestCase):
    def test_create_fill_and_destroy(self):
        node = Node()
        namespace = Configuration(node, "namespace", node.root.token)
        self.assertIn("1 added", namespace.apply())
        self.assertEqual(namespace.output("path"), "shop")
        namespace.set(cost_centre="two")
        self.assertIn("0 added, 1 changed, 0 destroyed", namespace.apply())
        namespace.has_nothing_to_do()

        invitation = node.write("sys/tenants/shop/invite")["data"]["admin"]["token"]
        admin = node.client(invitation).sys.unwrap()["auth"]["client_token"]
        tenant = Configuration(node, "tenant", admin)
        self.assertIn("6 added", tenant.apply())
        tenant.has_nothing_to_do()

        credentials = {"role_id": "app-id", "secret_id": tenant.output("secret_id")}
        login = node.call("POST", "auth/approle/login", credentials, headers={"X-Vault-Namespace": "shop"})
        for token, word in (login.json()["auth"]["client_token"], "shop"), (node.root.token, "one"):
            self.assertEqual(node.client(token).read("secret/data/app")["data"]["data"]["word"], word)

        self.assertIn("6 destroyed", tenant.apply("-destroy"))
        self.assertIn("1 destroyed", namespace.apply("-destroy"))
        self.assertEqual(node.call("GET", "sys/tenants/shop", token=node.root.token).status_code, 404)
        self.assertIsNotNone(node.root.read("secret/data/app"))
