"""External Secrets with a token and with AppRole. test_kubernetes.py covers service accounts."""

from external_secrets import reconcile
from harness import Case, Node


class ExternalSecrets(Case):
    method = "approle"

    @classmethod
    def setUpClass(cls):
        cls.node = Node()

    def test_with_a_token(self):
        made = self.node.write("auth/token/create", policies=["external-secrets"], period="1h")
        reconcile(self, made["auth"]["client_token"])

    def test_with_approle(self):
        self.node.write(f"{self.at}/role/controller", token_policies="external-secrets", role_id="controller")
        secret_id = self.node.write(f"{self.at}/role/controller/secret-id")["data"]["secret_id"]
        login = self.node.call("PUT", f"{self.at}/login", {"role_id": "controller", "secret_id": secret_id})
        reconcile(self, self.token(login))


class InATenant(ExternalSecrets):
    """The store has `namespace`."""

    @classmethod
    def setUpClass(cls):
        cls.node = Node().tenant("team")
