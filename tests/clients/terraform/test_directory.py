"""Terraform's resources for LDAP and identity tokens. Needs ../logins on the PYTHONPATH."""

import unittest

from directories import PASSWORD, Slapd, person
from harness import Node
from test_terraform import Configuration


class Directory(unittest.TestCase):
    def test_apply_change_and_destroy(self):
        node, slapd = Node(), Slapd(person("ann"))
        node.write("sys/policies/acl/tokens", policy='path "identity/oidc/token/*" { capabilities = ["read"] }')
        directory = Configuration(node, "directory", node.root.token, url=slapd.url, password=PASSWORD)
        self.assertIn("7 added", directory.apply())
        directory.set(ttl="900")
        self.assertIn("0 added, 2 changed, 0 destroyed", directory.apply())
        directory.has_nothing_to_do()
        ann = node.client()
        self.assertEqual(ann.auth.ldap.login("ann", PASSWORD)["auth"]["lease_duration"], 900)
        self.assertEqual(ann.read("identity/oidc/token/cloud")["data"]["ttl"], 900)
        self.assertIn("7 destroyed", directory.apply("-destroy"))
