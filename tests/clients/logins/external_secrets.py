"""Emulates External Secrets' Vault provider for KV version 2: the same requests in order, reading the same response fields."""

POLICY = """
path "secret/data/shop/*" { capabilities = ["create", "read", "update", "delete"] }
path "secret/metadata/shop/*" { capabilities = ["create", "read", "update", "delete", "list"] }
"""
MANAGED = {"managed-by": "external-secrets"}


class Controller:
    """The controller with one token. It deletes a cluster's Secret when a read returns `None`, and keeps it on an error."""

    def __init__(self, node, token):
        self.node, self.token = node, token

    def call(self, verb, path, body=None, **query):
        """As in Vault's Go client, a 404 is not an error and may have data."""
        answer = self.node.call(verb, path, body, self.token, headers={"X-Vault-Request": "true"}, params=query)
        if answer.status_code != 404:
            answer.raise_for_status()
        return answer.json().get("data") if answer.content else None

    def token_is_good(self):
        data = self.call("GET", "auth/token/lookup-self")
        assert isinstance(data["ttl"], int), data
        return data["type"] != "batch" and (data["expire_time"] is None or data["ttl"] >= 60)

    def read(self, key, **version):
        found = self.call("GET", f"secret/data/{key}", **version)
        return found and found["data"]

    def tags(self, key):
        return self.call("GET", f"secret/metadata/{key}")["custom_metadata"] or {}

    def find(self, folder):
        for name in self.call("GET", f"secret/metadata/{folder}", list="true")["keys"]:
            yield from self.find(folder + name) if name.endswith("/") else [folder + name]

    def push(self, key, data):
        if self.read(key) is not None:
            assert self.tags(key) == MANAGED
        self.call("PUT", f"secret/metadata/{key}", {"custom_metadata": MANAGED})
        self.call("PUT", f"secret/data/{key}", {"data": data})

    def delete(self, key):
        assert self.read(key) is not None and self.tags(key) == MANAGED
        self.call("DELETE", f"secret/data/{key}")
        self.call("DELETE", f"secret/metadata/{key}")

    def close(self):
        assert self.token_is_good()
        self.call("PUT", "auth/token/revoke-self")


def reconcile(case, token):
    """Validates a store, then reconciles ExternalSecrets and a PushSecret. The token has the policy `external-secrets`."""
    node, controller = case.node, Controller(case.node, token)
    node.write("sys/policies/acl/external-secrets", policy=POLICY)
    node.root.delete("secret/metadata/shop/db")
    node.write("secret/data/shop/db", data={"word": "one"})
    node.write("secret/data/shop/db", data={"word": "two"})
    node.write("secret/metadata/shop/db", custom_metadata={"team": "shop"})
    case.assertTrue(controller.token_is_good())

    case.assertEqual(controller.read("shop/db"), {"word": "two"})
    case.assertEqual(controller.read("shop/db", version=1), {"word": "one"})

    controller.push("shop/pushed/tls", {"key": "one"})
    controller.push("shop/pushed/tls", {"key": "two"})
    case.assertEqual(node.root.read("secret/data/shop/pushed/tls")["data"]["data"], {"key": "two"})
    found = {key: controller.tags(key) for key in controller.find("shop/")}
    case.assertEqual(found, {"shop/db": {"team": "shop"}, "shop/pushed/tls": MANAGED})
    controller.delete("shop/pushed/tls")
    case.assertEqual(list(controller.find("shop/")), ["shop/db"])

    # A deleted or missing secret reads as `None`. A forbidden one is an error, whether it exists or not.
    node.root.delete("secret/data/shop/db")
    case.assertEqual([controller.read("shop/db"), controller.read("shop/never")], [None, None])
    for key in ("app", "never"):
        case.assertRaisesRegex(OSError, "403", controller.read, key)
    controller.close()
    case.assertRaisesRegex(OSError, "403", controller.read, "shop/never")
