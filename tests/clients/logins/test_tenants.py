"""hvac with namespaces, and logins by JWT and certificate in tenants that have the same paths."""

import unittest

import hvac
from harness import CA, Certificate, Issuer, Node, public_pem


def word(client):
    return client.secrets.kv.v2.read_secret_version("app", raise_on_deleted_version=True)["data"]["data"]["word"]


class Tenants(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = Node()
        cls.shop, cls.bank = cls.node.tenant("shop"), cls.node.tenant("bank")

    def test_the_operator_manages_namespaces(self):
        system = self.node.root.sys
        self.assertEqual(system.create_namespace("third")["data"]["path"], "third/")
        self.assertEqual(system.list_namespaces()["data"]["keys"], ["bank/", "shop/", "third/"])
        system.delete_namespace("third")
        self.assertRaises(hvac.exceptions.InvalidRequest, self.shop.root.sys.create_namespace, "inner")
        self.assertRaises(hvac.exceptions.Forbidden, word, self.shop.client(self.node.root.token))

    def test_status_needs_no_other_namespace(self):
        self.assertFalse(self.shop.root.sys.is_sealed())
        self.assertFalse(self.shop.root.sys.read_health_status(method="GET")["sealed"])

    def test_a_password_is_valid_in_one_tenant(self):
        for tenant in (self.shop, self.bank):
            tenant.root.sys.enable_auth_method("userpass")
            tenant.root.auth.userpass.create_or_update_user("ann", f"of {tenant.namespace}", policies="app")
        client = self.shop.client()
        self.assertRaises(hvac.exceptions.InvalidRequest, client.auth.userpass.login, "ann", "of bank")
        client.auth.userpass.login("ann", "of shop")
        self.assertEqual([word(client), word(self.node.client(client.token))], ["shop", "shop"])
        self.assertRaises(hvac.exceptions.Forbidden, word, self.bank.client(client.token))

    def test_the_namespace_selects_among_tenants_that_trust_one_issuer(self):
        issuer, certificate = Issuer(), Certificate("CN=web", CA)
        for tenant in (self.shop, self.bank):
            for method in ("jwt", "cert"):
                tenant.root.sys.enable_auth_method(method)
            tenant.write("auth/jwt/config", jwt_validation_pubkeys=[public_pem(issuer.key)])
            role = {"role_type": "jwt", "user_claim": "sub", "bound_subject": "job", "bound_audiences": "tenants"}
            tenant.write("auth/jwt/role/app", token_policies="app", **role)
            tenant.write("auth/cert/certs/app", certificate=CA.pem, token_policies="app")
        for tenant in (self.shop, self.bank):
            by_jwt, by_certificate = tenant.client(), tenant.client(certificate=certificate)
            by_jwt.auth.jwt.jwt_login("app", issuer.sign(sub="job", aud="tenants"))
            by_certificate.login("/v1/auth/cert/login")
            self.assertEqual([word(by_jwt), word(by_certificate)], [tenant.namespace] * 2)
