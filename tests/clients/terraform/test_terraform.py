"""Terraform with HashiCorp's Vault provider, through the lifecycle of a configuration. Needs ../logins on the PYTHONPATH."""

import json
import pathlib
import shutil
import unittest

from harness import CA, FOLDER, Certificate, Issuer, Node, program, public_pem, skip


class Configuration:
    """A copy of one directory next to this file, with its state."""

    def __init__(self, node, name, token, **variables):
        self.terraform = pathlib.Path(program("terraform", "KEYWARD_TERRAFORM"))
        # conda-forge installs providers here, so no registry is contacted.
        plugins = self.terraform.parent.parent / "plugins"
        if not (plugins / "registry.terraform.io/hashicorp/vault").is_dir():
            skip("terraform", f"the Vault provider is not in {plugins}")
        self.node, self.folder = node, shutil.copytree(pathlib.Path(__file__).parent / name, FOLDER / name)
        self.environment = {"VAULT_TOKEN": token, "VAULT_MAX_RETRIES": "0", "CHECKPOINT_DISABLE": "1"}
        self.set(**variables)
        self.run("init", f"-plugin-dir={plugins}")

    def set(self, **variables):
        self.environment |= {f"TF_VAR_{name}": value for name, value in variables.items()}

    def run(self, command, *flags, status=0):
        words = self.terraform, f"-chdir={self.folder}", command, "-no-color", *flags
        return self.node.run(*words, status=status, **self.environment)

    def apply(self, *flags):
        return self.run("apply", "-auto-approve", "-input=false", *flags)

    def has_nothing_to_do(self):
        self.run("plan", "-input=false", "-detailed-exitcode")

    def output(self, name):
        return json.loads((self.folder / "terraform.tfstate").read_text())["outputs"][name]["value"]


class Terraform(unittest.TestCase):
    maxDiff = None

    def test_apply_change_repair_and_destroy(self):
        self.node, self.issuer = Node(), Issuer()
        self.root = self.node.root
        before = self.inventory()
        keys = {"authority": CA.pem, "public_key": public_pem(self.issuer.key)}
        self.setup = Configuration(self.node, "setup", self.root.token, **keys)

        self.assertIn("35 added", self.setup.apply())
        self.setup.has_nothing_to_do()
        self.assertEqual(self.word(self.setup.output("token")), "one")

        self.change()
        self.read_data_sources()
        self.log_in()
        self.repair()

        token = self.setup.output("token")
        self.assertIn("35 destroyed", self.setup.apply("-destroy"))
        self.assertEqual(self.inventory(), before)
        self.assertFalse(self.node.client(token).is_authenticated())

    def change(self):
        self.node.write("team/one/data/kept", data={"word": "kept"})
        self.setup.set(changed="true")
        self.assertRegex(self.setup.apply(), r" 0 added, \d+ changed, 0 destroyed")
        self.setup.has_nothing_to_do()
        self.assertEqual(self.word(self.root.token, "team/two/data/kept"), "kept")

    def read_data_sources(self):
        data = Configuration(self.node, "data", self.root.token)
        data.apply()
        self.role_id = self.root.auth.approle.read_role_id("deploy")["data"]["role_id"]
        expected = {
            "first": "one",
            "owner": "two",
            "subkeys": {"word": None, "nested": {"port": None}},
            "names": ["db", "key", "app"],
            "plain": "two",
            "generic": "two",
            "ttl": 1200,
            "jwt": ["jobs"],
            "role_id": self.role_id,
            "host": "https://two.invalid",
            "namespaces": ["shop", "two"],
            "member": True,
            "healthy": True,
        }
        self.assertEqual(data.output("found"), expected)

    def log_in(self):
        certificate, key = Certificate("CN=web", CA).files
        login = Configuration(self.node, "login", "", role_id=self.role_id, secret_id=self.setup.output("secret_id"))
        login.set(jwt=self.issuer.sign(ref="release/1"), cert_file=certificate, key_file=key)
        login.apply()
        self.assertEqual(login.output("words"), ["two"] * 4)

    def repair(self):
        """The provider distinguishes deleted resources from failures by status code and error text."""
        for path in (
            "sys/mounts/plain",
            "sys/auth/cert",
            "sys/auth/cluster",
            "sys/auth/jobs",
            "sys/policies/acl/reader",
            "sys/quotas/rate-limit/apps",
            "apps/metadata/shop/db",
            "transit/keys/orders",
            "auth/token/roles/service",
            "identity/entity/name/ann",
            "identity/group/name/readers",
        ):
            self.root.delete(path)
        self.root.auth.approle.destroy_secret_id("deploy", self.setup.output("secret_id"))
        self.root.auth.token.revoke(self.setup.output("token"))
        self.setup.apply()
        self.setup.has_nothing_to_do()
        self.assertEqual(self.word(self.setup.output("token")), "two")

    def word(self, token, path="apps/data/shop/db"):
        return self.node.client(token).read(path)["data"]["data"]["word"]

    def inventory(self):
        lists = "sys/policies/acl", "sys/policies/password", "sys/quotas/rate-limit", "auth/token/roles"
        names = {path: (self.root.list(path) or {}).get("data") for path in (*lists, "identity/group/name")}
        return names | {path: sorted(self.root.read(path)["data"]) for path in ("sys/mounts", "sys/auth")}
