"""Terraform builds, changes and destroys a certificate authority. Needs ../logins on the PYTHONPATH."""

import unittest

from cryptography import x509
from harness import Node
from test_terraform import Configuration


class Pki(unittest.TestCase):
    def test_apply_change_and_destroy(self):
        node = Node()
        pki = Configuration(node, "pki", node.root.token, ttl="3600")
        self.assertIn("15 added", pki.apply())
        leaf, intermediate, root = (x509.load_pem_x509_certificate(pem.encode()) for pem in pki.output("chain"))
        leaf.verify_directly_issued_by(intermediate)
        intermediate.verify_directly_issued_by(root)
        pki.set(ttl="7200")
        self.assertIn("0 added, 1 changed, 0 destroyed", pki.apply())
        self.assertIn("15 destroyed", pki.apply("-destroy"))
