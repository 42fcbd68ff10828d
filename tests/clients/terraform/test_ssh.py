"""The SSH engine with Terraform and hvac. Needs ../logins on the PYTHONPATH."""

import unittest

from harness import Node
from test_terraform import Configuration


class Ssh(unittest.TestCase):
    def test_terraform_configures_and_hvac_signs(self):
        node = Node()
        setup, ssh = Configuration(node, "ssh", node.root.token), node.root.secrets.ssh
        self.assertIn("3 added", setup.apply())
        setup.has_nothing_to_do()

        key = ssh.read_public_key()["data"]["public_key"]
        ssh.create_role("ops", key_type="ca", allow_user_certificates=True, allowed_users="*", max_ttl="1h")
        self.assertEqual(ssh.list_roles()["data"]["keys"], ["deploy", "ops"])
        self.assertEqual(ssh.read_role("ops")["data"]["max_ttl"], 3600)
        for role in "deploy", "ops":
            signed = ssh.sign_ssh_key(role, public_key=key, valid_principals="deploy")["data"]["signed_key"]
            self.assertTrue(signed.startswith("ssh-ed25519-cert-v01@openssh.com "))

        ssh.delete_role("deploy")
        ssh.delete_ca_information()
        self.assertIn("2 added", setup.apply())
        self.assertIn("3 destroyed", setup.apply("-destroy"))
