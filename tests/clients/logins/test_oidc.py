"""The browser flow: with HashiCorp Vault as the provider, and with a mock provider that sends invalid responses."""

import re
import socket
import time
from urllib.parse import parse_qsl, urlparse

import hvac
from harness import CA, KEYWARD, Case, Issuer, Node, Process, http_call, port, program, wait_for

PORT = port()
REDIRECT = f"http://localhost:{PORT}/oidc/callback"
SECRET = "the client/secret"


def query(url):
    return dict(parse_qsl(urlparse(url).query))


def vault_as_provider(vault):
    """Starts Vault as a provider. Returns the mount settings and a function that authorises as a user in the group `ops`."""
    address = f"127.0.0.1:{port()}"
    Process(vault, "server", "-dev", "-dev-no-store-token", "-dev-root-token-id=root", f"-dev-listen-address={address}")
    root, person = hvac.Client(f"http://{address}", "root"), hvac.Client(f"http://{address}", "")
    wait_for(root.is_authenticated)
    root.sys.enable_auth_method("userpass")
    root.auth.userpass.create_or_update_user("ann", "password")
    entity = person.auth.userpass.login("ann", "password")["auth"]["entity_id"]
    for path, data in {
        "group": {"name": "ops", "member_entity_ids": [entity]},
        "oidc/scope/groups": {"template": '{"groups": {{identity.entity.groups.names}}}'},
        "oidc/client/keyward": {"redirect_uris": [REDIRECT], "assignments": ["allow_all"]},
        "oidc/provider/sso": {"allowed_client_ids": ["*"], "scopes_supported": ["groups"]},
    }.items():
        root.write_data(f"identity/{path}", data=data)
    client, provider = root.read("identity/oidc/client/keyward")["data"], "/v1/identity/oidc/provider/sso"
    settings = {f"oidc_{name}": client[name] for name in ("client_id", "client_secret")}
    settings["oidc_discovery_url"] = root.url + provider
    return settings, lambda url: person.adapter.get(f"{provider}/authorize", params=query(url))


class Oidc(Case):
    node, method = Node(), "oidc"

    def setUp(self):
        super().setUp()
        self.issuer = Issuer()
        self.settings = {"oidc_discovery_url": self.issuer.url, "oidc_discovery_ca_pem": CA.pem}
        self.settings |= {"oidc_client_id": "keyward", "default_role": "staff"}
        self.node.write(f"{self.at}/config", oidc_client_secret=SECRET, **self.settings)
        self.role(user_claim="sub", allowed_redirect_uris="http://localhost:8250/oidc/callback")

    def role(self, **settings):
        self.node.write(f"{self.at}/role/staff", **settings)

    def begin(self, redirect=REDIRECT, node=None):
        answer = (node or self.node).call(
            "POST", f"{self.at}/oidc/auth_url", {"redirect_uri": redirect, "client_nonce": "n"}
        )
        return query(answer.json()["data"]["auth_url"])

    def finish(self, asked, client_nonce="n", **claims):
        tokens = {"id_token": self.issuer.sign(**{"nonce": asked["nonce"]} | claims), "access_token": "a"}
        self.issuer.pages["/token"] = lambda request: (
            (200, tokens) if request.form.get("client_secret") == SECRET else (401, {})
        )
        parameters = {"state": asked["state"], "code": "c", "client_nonce": client_nonce}
        return self.node.call("GET", f"{self.at}/oidc/callback", params=parameters)

    def test_three_clients_with_a_real_provider(self):
        vault = program("vault", "KEYWARD_VAULT")
        settings, browse = vault_as_provider(vault)
        self.node.write(f"{self.at}/config", default_role="staff", **settings)
        self.role(oidc_scopes="groups", groups_claim="groups")
        group = self.node.write("identity/group", name="ops", type="external", policies="app")["data"]["id"]
        self.node.write("identity/group-alias", name="ops", mount_accessor=self.accessor, canonical_id=group)
        for command in (KEYWARD, vault):
            words = "login", "-method=oidc", f"-path={self.mount}", "-token-only", f"port={PORT}", "skip_browser=true"
            login = self.node.start(command, *words)
            url = wait_for(lambda: re.search(r"(http\S+state=\S+)\n", login.log()))[1]
            wait_for(lambda: http_call("GET", f"http://localhost:{PORT}/favicon.ico").status_code == 404)
            with socket.create_connection(("localhost", PORT)):
                with http_call("GET", REDIRECT, params=browse(url), stream=True) as page:
                    self.assertEqual(page.status_code, 200)
                    # Vault's command can exit before it has sent the end of its page.
                    if command == KEYWARD:
                        self.assertIn("You can close this page", page.text)
            self.assertEqual(login.wait(60), 0, login.log())
            self.assertTrue(self.reads(login.log().split()[-1]))
        oidc = self.node.client().auth.oidc
        url = oidc.oidc_authorization_url_request("staff", REDIRECT, path=self.mount)["data"]["auth_url"]
        came = browse(url)
        self.assertTrue(self.reads(oidc.oidc_callback(nonce="", path=self.mount, **came)["auth"]["client_token"]))
        self.refused(self.node.call("GET", f"{self.at}/oidc/callback", params=came), "invalid_grant")

    def test_wrong_id_tokens(self):
        self.token(self.finish(self.begin()))
        self.refused(self.finish(self.begin(), nonce=self.begin()["nonce"]), "the nonce")
        self.refused(self.finish(self.begin(), aud="other"), 'claim "aud"')
        self.refused(self.finish(self.begin(), aud=["keyward", "other"], azp="other"), 'claim "azp"')
        self.refused(self.finish(self.begin(), iat=1, exp=2), "expired")
        self.refused(self.node.call("POST", f"{self.at}/login", {"jwt": self.issuer.sign()}), "for the browser flow")
        self.role(bound_claims={"team": "ops"})
        self.issuer.pages["/userinfo"] = {"sub": "job", "team": "ops"}
        self.token(self.finish(self.begin()))
        self.refused(self.finish(self.begin(), sub="other"), "different subject")
        self.role(max_age=60)
        self.refused(self.finish(self.begin(), auth_time=1), "older than max_age")

    def test_the_providers_second_factor_counts_if_the_role_trusts_it(self):
        self.node.write("secret/data/recent", data={"word": "two"})
        self.node.allow("policy:staff", "recent", mfaMaxAgeSeconds=600)
        reads = lambda **claims: self.reads(self.token(self.finish(self.begin(), **claims)), "recent")
        now = int(time.time())
        self.role(token_policies="staff")
        self.assertFalse(reads(amr=["pwd", "mfa"], acr="gold", auth_time=now))
        self.assertFalse({"acr_values", "claims"} & self.begin().keys())

        self.role(mfa_amr="mfa,hwk", mfa_acr=["gold", "silver"])
        self.role(oidc_scopes="email")
        self.assertEqual(self.node.root.read(f"{self.at}/role/staff")["data"]["mfa_amr"], ["mfa", "hwk"])
        self.assertEqual(self.begin()["acr_values"], "gold silver")
        self.assertIn("auth_time", self.begin()["claims"])
        self.assertTrue(reads(amr=["pwd", "mfa"], auth_time=now))
        self.assertTrue(reads(acr="gold", auth_time=now))
        self.assertFalse(reads(amr=["pwd"], auth_time=now))
        self.assertFalse(reads(amr=["mfa"], auth_time=now - 601))
        self.issuer.pages["/userinfo"] = {"sub": "job", "amr": ["mfa"], "auth_time": now}
        self.assertFalse(reads(auth_time=now))
        self.assertFalse(reads(amr=["mfa"]))
        wait_for(lambda: "second factor does not count" in self.node.process.log())
        self.role(mfa_amr="", mfa_acr="")
        self.assertFalse(reads(amr=["mfa"], auth_time=now))

    def test_a_browser_login_can_enrol_at_a_mount_of_the_type_jwt(self):
        self.method = "jwt"
        self.setUp()
        answer = self.node.call("POST", "sys/mfa/enrol", {}, self.token(self.finish(self.begin())))
        self.assertEqual(answer.status_code, 200, answer.text)

    def test_a_state_is_valid_on_every_node_but_bound_to_its_client_and_mount(self):
        asked = self.begin(node=Node(joins=self.node))
        self.token(self.finish(asked))
        self.refused(self.finish(asked, client_nonce=""), "the state")
        self.refused(self.finish(asked | {"state": asked["state"][:-1]}), "the state")
        self.setUp()
        self.refused(self.finish(asked), "the state")
        for redirect in (
            REDIRECT + "/more",
            "http://localhost.example/oidc/callback",
            "http://x@localhost/oidc/callback",
        ):
            self.assertEqual(self.begin(redirect), {})

    def test_the_client_secret_is_hidden_and_not_reused_for_a_new_url(self):
        self.assertNotIn(SECRET, str(self.node.root.read(f"{self.at}/config")) + self.node.process.log())
        with self.invalid("'oidc_client_secret' must be set"):
            self.node.write(f"{self.at}/config", **self.settings | {"oidc_discovery_url": Issuer().url})
