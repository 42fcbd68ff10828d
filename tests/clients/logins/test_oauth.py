"""Callers without a login, scopes and bound tokens. Most requests go through a follower."""

import base64
import hashlib
import hmac
import json
import pathlib
import time
import unittest
import uuid

import hvac
import jwt
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from harness import (
    CA,
    FOLDER,
    KEYWARD,
    NUMBERS,
    Certificate,
    Issuer,
    Node,
    Process,
    file,
    port,
    private_pem,
    program,
    public_pem,
    wait_for,
)

LEADER = Node()
FOLLOWER = Node(joins=LEADER)
AUDIENCE, URI, DATA = "keyward.secrets", "keyward+kv2://secret/app", "secret/data/app"
LEADER.write(
    "sys/policies/acl/all", policy='path "*" { capabilities = ["create", "read", "update", "delete", "list"] }'
)


def encoded(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def x5t(certificate):
    return encoded(certificate.x509.fingerprint(hashes.SHA256()))


def svid(issuer, *uris, more=(), **options):
    names = x509.SubjectAlternativeName([x509.UniformResourceIdentifier(uri) for uri in uris])
    return Certificate("CN=workload", issuer, names, *more, **options)


def send(token="", verb="GET", path=DATA, body=None, scheme="Bearer", headers=None, **more):
    headers = ({"Authorization": f"{scheme} {token}"} if token else {}) | (headers or {})
    return FOLLOWER.call(verb, path, body, headers=headers, **more)


def native(token="", **more):
    return send(token, "POST", "secrets/read", {"uri": URI}, **more)


def records(**wanted):
    texts = (path.read_text() for node in (LEADER, FOLLOWER) for path in (node.data / "audit").glob("*.jsonl"))
    found = (json.loads(line) for text in texts for line in text.split("\n")[:-1] if line.startswith("{"))
    return [record for record in found if wanted.items() <= record.items()]


class Key:
    """A DPoP key."""

    def __init__(self):
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.jwk = jwt.get_algorithm_by_name("ES256").to_jwk(self.key.public_key(), as_dict=True)
        self.jkt = encoded(hashlib.sha256(json.dumps(self.jwk, sort_keys=True, separators=",:").encode()).digest())
        self.file = file(private_pem(self.key))

    def read(self, token, **more):
        claims = {"htm": "POST", "htu": f"{FOLLOWER.url}/v1/secrets/read", "iat": int(time.time())}
        claims["ath"] = encoded(hashlib.sha256(token.encode()).digest())
        for _ in range(2):
            header = {"typ": "dpop+jwt", "jwk": self.jwk}
            self.proof = jwt.encode(claims | {"jti": uuid.uuid4().hex}, self.key, "ES256", header)
            answer = native(token, scheme="DPoP", headers={"DPoP": self.proof}, **more)
            if answer.json().get("code") != "USE_DPOP_NONCE":
                break
            claims["nonce"] = answer.headers["DPoP-Nonce"]
        return answer


class Case(unittest.TestCase):
    def setUp(self):
        self.name = f"n{next(NUMBERS)}"

    def answers(self, answer, status, code=None):
        self.assertEqual(answer.status_code, status, answer.text + FOLLOWER.process.log()[-600:])
        if code:
            self.assertEqual(answer.json()["code"], code)

    def rejected(self, cause, token="", **more):
        """Asserts that only the log has the cause. It takes a few lines each second, so the request is repeated."""
        start = len(FOLLOWER.process.log())

        def logged():
            answer = native(token, **more)
            self.answers(answer, 401, "INVALID_TOKEN" if token else "UNAUTHENTICATED")
            self.assertNotIn(cause, answer.text)
            lines = FOLLOWER.process.log()[start:].replace('\\"', '"').splitlines()
            return [line for line in lines if "credential rejected" in line and cause in line]

        try:
            wait_for(logged, 20)
        except AssertionError as error:
            self.fail(f"{cause}: {error} {FOLLOWER.process.log()[start:][-600:]}")
        for part in token.split(".")[1:]:
            self.assertTrue(not part or part not in FOLLOWER.process.log())

    def invalid(self, text):
        return self.assertRaisesRegex(hvac.exceptions.InvalidRequest, text)


class AccessTokens(Case):
    def setUp(self):
        super().setUp()
        self.issuer = Issuer()
        self.issuer.rotate(ec.generate_private_key(ec.SECP256R1()), "ES256")
        self.configure(issuer=self.issuer.url, ca_pem=CA.pem, policies="all")

    def configure(self, **settings):
        LEADER.write(f"sys/oauth/issuers/{self.name}", **settings)

    def token(self, headers=None, **claims):
        usual = {"aud": AUDIENCE, "client_id": "job", "jti": uuid.uuid4().hex, "scope": "openid secrets.read"}
        return self.issuer.sign({"typ": "at+jwt"} | (headers or {}), **usual | claims)

    def test_a_token_reads_without_a_login(self):
        token = self.token(sub=self.name, aud=["other", AUDIENCE], act={"sub": "agent"}, exp=time.time() + 60.5)
        for scheme in ("Bearer", "bearer"):
            self.assertEqual(send(token, scheme=scheme).json()["data"]["data"], {"word": "one"})
        self.answers(native(self.token({"typ": "application/AT+JWT"}, client_id=None, azp="job")), 200)
        self.assertEqual(
            FOLLOWER.run(KEYWARD, "kv", "get", "-field=word", "secret/app", VAULT_TOKEN=token).strip(), "one"
        )
        subject = {"id": self.name, "issuer": self.issuer.url, "client_id": "job", "act": "agent"}
        wait_for(lambda: [it for it in records(action="read") if subject.items() <= it.get("subject", {}).items()])
        self.answers(send(path=f"{DATA}?access_token={token}"), 403)
        self.answers(native(token, headers={"X-Vault-Token": self.token()}), 400, "MULTIPLE_AUTH_METHODS")
        self.answers(send(token, "POST", "auth/token/create", {}), 400)

    def test_every_algorithm(self):
        keys = {"ES384": ec.generate_private_key(ec.SECP384R1()), "EdDSA": ed25519.Ed25519PrivateKey.generate()}
        keys |= dict.fromkeys(("PS256", "RS256"), rsa.generate_private_key(65537, 2048))
        self.configure(public_keys=[public_pem(key) for key in keys.values()])
        for algorithm, key in keys.items():
            self.issuer.rotate(key, algorithm)
            self.answers(native(self.token()), 200)
        self.configure(algorithms="ES256")
        self.rejected("the algorithm RS256 is not among", self.token())

    def test_wrong_tokens_have_their_cause_in_the_log(self):
        now, good = int(time.time()), self.token()
        head, payload, _ = good.split(".")
        for cause, token in [
            ("not a configured issuer", self.token(iss=self.issuer.url + "/")),
            ('claim "aud"', self.token(aud=None)),
            ('claim "aud"', self.token(aud=["a", AUDIENCE + "x"])),
            ('expected "at+jwt"', self.token({"typ": "JWT"})),
            ("expired", self.token(iat=now - 600, exp=now - 40)),
            ('claim "exp" is missing', self.token(exp=None)),
            ("max_lifetime", self.token(exp=now + 3700)),
            ('claim "jti"', self.token(jti=None)),
            ('"scope" and "scp" differ', self.token(scp=["secrets.write"])),
            ('claim "cnf"', self.token(cnf={"kid": "unknown method"})),
        ]:
            self.rejected(cause, token)

        def forged(header, sign, body=payload):
            signed = f"{encoded(json.dumps({'typ': 'at+jwt', 'kid': self.issuer.kid} | header).encode())}.{body}"
            return f"{signed}.{encoded(sign(signed.encode()))}"

        es256, other = jwt.get_algorithm_by_name("ES256"), Key()
        own = lambda data: es256.sign(data, self.issuer.key)
        claims = base64.urlsafe_b64decode(payload + "==")
        self.answers(native(forged({"alg": "ES256"}, own)), 200)
        for token in [
            forged({"alg": "none"}, lambda _: b""),
            forged({"alg": "HS256"}, lambda data: hmac.digest(public_pem(self.issuer.key).encode(), data, "sha256")),
            forged({"alg": "ES256", "jwk": other.jwk}, lambda data: es256.sign(data, other.key)),
            forged({"alg": "ES256", "crit": ["x"], "x": 1}, own),
            forged({"alg": "ES256"}, own, encoded(b'{"sub":"other",' + claims[1:])),
            f"{head}.{payload}.{encoded(bytes(64))}",
            self.token(nbf=now + 60),
            self.token(iat=now + 60),
            self.token(sub=""),
            self.token(client_id=None),
            self.token(filler="x" * 12300),
            self.token(cnf={"jkt": other.jkt, "x5t#S256": other.jkt}),
        ]:
            self.answers(native(token), 401, "INVALID_TOKEN")

    def test_a_token_without_a_type_is_no_id_token(self):
        self.configure(allow_untyped=True)
        self.answers(native(self.token({"typ": "JWT"})), 200)
        for token in (
            self.token({"typ": "JWT"}, nonce="n"),
            self.token({"typ": "JWT"}, scope=None),
            self.token({"typ": "logout+jwt"}),
        ):
            self.answers(native(token), 401, "INVALID_TOKEN")

    def test_tokens_of_vault(self):
        address = f"127.0.0.1:{port()}"
        words = ("server", "-dev", "-dev-no-store-token", "-dev-root-token-id=root", f"-dev-listen-address={address}")
        Process(program("vault", "KEYWARD_VAULT"), *words)
        root, person = (hvac.Client(f"http://{address}", "root"), hvac.Client(f"http://{address}", ""))
        wait_for(root.is_authenticated)
        root.sys.create_or_update_policy("tokens", 'path "identity/oidc/token/*" { capabilities = ["read"] }')
        root.sys.enable_auth_method("userpass")
        root.auth.userpass.create_or_update_user("ann", "password", "tokens")
        person.auth.userpass.login("ann", "password")
        root.write_data("identity/oidc/key/tokens", data={"allowed_client_ids": "*"})

        def token(audience, **claims):
            role = {"key": "tokens", "client_id": audience, "ttl": "10m", "template": json.dumps(claims)}
            root.write_data("identity/oidc/role/keyward", data=role)
            return person.read("identity/oidc/token/keyward")["data"]["token"]

        claims = {"scope": "secrets.read", "client_id": "cli", "jti": "one"}
        good, self.name = token(AUDIENCE, **claims), f"vault-{self.name}"
        self.configure(issuer=f"http://{address}/v1/identity/oidc", policies="all")
        self.rejected('expected "at+jwt"', good)
        self.configure(allow_untyped=True)
        self.answers(native(good), 200)
        self.answers(send(good, "POST", body={"data": {}}), 403)
        self.rejected('claim "aud"', token("other", **claims))
        self.rejected("those of an ID token", token(AUDIENCE, client_id="cli", jti="two"))

    def test_a_scope_is_necessary_and_not_sufficient(self):
        writer = self.token(scope=None, scp=["secrets.write", "secrets.READ", "secrets.*", "secrets"])
        self.answers(send(writer, "POST", f"secret/data/{self.name}", {"data": {"a": "b"}}), 200)
        refused = native(writer)
        self.answers(refused, 403, "INSUFFICIENT_SCOPE")
        self.assertIn("insufficient_scope", refused.headers["WWW-Authenticate"])
        said = FOLLOWER.run(KEYWARD, "kv", "get", "secret/app", status=2, VAULT_TOKEN=writer)
        self.assertIn("needs the scope secrets.read", said)
        self.assertIn("no policy replaces a scope", said)
        capabilities = send(writer, "POST", "sys/capabilities-self", {"paths": [DATA]}).json()["capabilities"]
        self.assertEqual(capabilities, ["create", "update"])
        for verb, path in (("GET", "sys/mounts"), ("POST", "sys/policies/acl/x"), ("GET", "sys/oauth/denied")):
            self.assertIn("insufficient scope", send(writer, verb, path).text)
        self.configure(policies="")
        self.answers(native(self.token()), 403, "ACCESS_DENIED")

    def test_the_inbox_needs_the_scope_of_each_request(self):
        self.configure(policies="")
        token, other = self.token(), self.token(scope="policies.read")
        request = "sys/approvals/" + send(token, "POST", "sys/access-requests", {"uri": URI}).json()["data"]["id"]
        self.assertEqual(send(token, path=request).json()["data"]["state"], "pending")
        self.assertEqual([len(send(it, path="sys/approvals").json()["data"]["requests"]) for it in (token, other)], [1, 0])
        self.assertIn("insufficient scope", send(other, path=request).text)
        self.assertIn("insufficient scope", send(token, "POST", f"{request}/approve", {"sha256": "0" * 64}).text)
        self.answers(send(token, "POST", f"{request}/withdraw", {}), 200)

    def test_groups_rules_and_entities_give_rights(self):
        self.configure(policies="", groups_claim="groups", group_policies={"ops": "app"})
        self.answers(native(self.token(groups=["dev", "ops"])), 200)
        self.answers(native(self.token(groups=["dev", "app"])), 403)
        LEADER.write(f"secret/data/{self.name}", data={"word": "two"})
        LEADER.allow(f"user:{self.name}:ann", self.name)
        reads = lambda **claims: send(self.token(**claims), path=f"secret/data/{self.name}").ok
        self.assertEqual([reads(sub="ann"), reads(sub="bob"), reads(sub="ann", client_id="ann")], [True, False, False])

        LEADER.root.sys.enable_auth_method("jwt", path=self.name)
        accessor = LEADER.root.sys.list_auth_methods()[f"{self.name}/"]["accessor"]
        entity = LEADER.write("identity/entity", policies="app")["data"]["id"]
        LEADER.write("identity/entity-alias", name="eve", mount_accessor=accessor, canonical_id=entity)
        self.configure(entity_mount_accessor=accessor)
        token = self.token(sub="eve")
        self.answers(native(token), 200)
        self.answers(native(self.token(sub="Eve")), 401)
        LEADER.write(f"identity/entity/id/{entity}", disabled=True)
        self.answers(native(token), 403)

    def test_deny_lists_end_cached_tokens_and_their_grants_and_streams(self):
        one, two, own, other = (self.token(jti="one"), self.token(), self.token(), self.token(sub="other"))
        for token in (one, two, own, other):
            self.answers(native(token), 200)
        grant = {"Keyward-Grant": send(one, "POST", "grants", {"uri": URI, "max_uses": 5}).json()["handle"]}
        self.answers(native(one, headers=grant), 200)
        self.answers(native(two, headers=grant), 403)
        stream = send(one, path="events", stream=True)
        entry = LEADER.write("sys/oauth/denied", issuer=self.name, jti="one")["data"]
        self.assertIn("token_revoked", stream.text)
        self.rejected("jti is on the deny list", one)
        self.answers(native(one, headers=grant), 401)
        self.answers(send(own, "POST", "auth/token/revoke-self"), 204)
        self.assertEqual([native(token).ok for token in (one, two, own)], [False, True, False])
        LEADER.root.delete(f"sys/oauth/denied/{entry['id']}")
        self.answers(native(one), 200)

        before = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 10))
        LEADER.write("sys/oauth/denied", issuer=self.name, subject="job", issued_before=before)
        self.rejected("subject is on the deny list", two)
        self.assertTrue(native(other).ok and native(self.token(iat=int(time.time()) + 20)).ok)
        LEADER.root.delete(f"sys/oauth/issuers/{self.name}")
        self.answers(native(other), 401)

    def test_a_bound_token_needs_its_key_or_certificate(self):
        key, other, certificate = Key(), Key(), Certificate("CN=client")
        token = self.token(cnf={"jkt": key.jkt})
        self.answers(key.read(token), 200)
        self.answers(native(token, scheme="DPoP", headers={"DPoP": key.proof}), 401, "INVALID_DPOP_PROOF")
        self.answers(native(token, certificate=certificate), 401, "INVALID_TOKEN")
        self.answers(other.read(token), 401, "INVALID_TOKEN")
        words = KEYWARD, "kv", "get", "-field=word", "secret/app"
        self.assertIn("-dpop-key", FOLLOWER.run(*words, status=2, VAULT_TOKEN=token))
        self.assertEqual(FOLLOWER.run(*words, VAULT_TOKEN=token, KEYWARD_DPOP_KEY=key.file).strip(), "one")

        token = self.token(cnf={"x5t#S256": x5t(certificate)})
        self.answers(native(token, certificate=certificate), 200)
        for answer in (native(token), native(token, certificate=Certificate("CN=client")), key.read(token)):
            self.answers(answer, 401, "INVALID_TOKEN")

    def test_wrong_settings_are_refused(self):
        for text, settings in {
            "unknown parameter": {"audiences": "x"},
            "algorithms must be": {"algorithms": "HS256"},
            "max_lifetime must be": {"max_lifetime": "25h"},
            "policy root": {"policies": "root"},
            "404": {"jwks_url": self.issuer.url + "/missing"},
            "delete it": {"issuer": self.issuer.url + "/other"},
        }.items():
            with self.invalid(text):
                self.configure(**settings)
        token = LEADER.root.auth.token.create(policies=["all"])["auth"]["client_token"]
        self.answers(send(token, "POST", f"sys/oauth/issuers/{self.name}", {"policies": "app"}), 403)

    def test_a_token_works_only_in_the_tenants_that_trust_its_issuer(self):
        admins = {}
        for tenant in (f"{self.name}-shop", f"{self.name}-bank"):
            wrapped = LEADER.write(f"sys/tenants/{tenant}")["data"]["admin"]["token"]
            admin = admins[tenant] = LEADER.client(LEADER.client(wrapped).sys.unwrap()["auth"]["client_token"])
            admin.write("sys/mounts/secret", type="kv-v2")
            admin.write_data(DATA, data={"data": {"word": tenant}})
            admin.write("sys/policies/acl/app", policy=f'path "{DATA}" {{ capabilities = ["read"] }}')
        shop, bank = admins
        settings = {"issuer": self.issuer.url, "public_keys": [public_pem(self.issuer.key)], "policies": "app"}
        admins[shop].write_data("sys/oauth/issuers/sso", data=settings | {"tenant_claim": "org"})
        token = self.token(org=shop)
        read = lambda tenant, **headers: send(token, headers={"X-Vault-Namespace": tenant} | headers)
        self.assertEqual(read(shop).json()["data"]["data"], {"word": shop})
        self.assertEqual(send(token, path=f"{shop}/{DATA}").json()["data"]["data"], {"word": shop})
        untrusted = read(bank)
        self.answers(untrusted, 403)
        admins[bank].write_data("sys/oauth/issuers/sso", data=settings | {"tenant_claim": "org"})
        self.assertEqual((read(bank).status_code, read(bank).text), (403, untrusted.text))
        self.answers(read(shop, **{"X-Tenant-Id": bank}), 403)
        self.configure(tenant_claim="org")
        self.answers(native(token), 403, "TENANT_HEADER_MISMATCH")
        self.assertEqual(native(self.token()).json()["code"], "TENANT_UNRESOLVED")


class OwnTokens(Case):
    def create(self, *words, **more):
        more.setdefault("VAULT_TOKEN", LEADER.root.token)
        return FOLLOWER.run(KEYWARD, "token", "create", "-field=token", *words, **more).strip()

    def test_children_have_the_scopes_of_their_parent(self):
        parent = self.create("-policy=all", "-scope=secrets.read", "-scope=secrets.read_metadata")
        self.assertIn("subset", self.create("-scope=secrets.write", VAULT_TOKEN=parent, status=2))
        self.assertIn("unknown scope", self.create("-scope=secrets.reed", status=2))
        for token in (parent, self.create(VAULT_TOKEN=parent), self.create("-type=batch", VAULT_TOKEN=parent)):
            self.answers(native(token), 200)
            self.answers(send(token, "POST", body={"data": {}}), 403)
            shown = send(token, path="auth/token/lookup-self").json()["data"]["scopes"]
            self.assertEqual(shown, ["secrets.read", "secrets.read_metadata"])

    def test_a_stolen_token_is_useless(self):
        key = Key()
        self.assertEqual(FOLLOWER.run(KEYWARD, "token", "key", key.file).strip(), key.jkt)
        parent = self.create("-policy=all", f"-bind-key={key.jkt}")
        child = self.create("-type=batch", VAULT_TOKEN=parent, KEYWARD_DPOP_KEY=key.file)
        for token in (parent, child):
            self.answers(key.read(token), 200)
            self.answers(Key().read(token), 401, "INVALID_TOKEN")
            for verb, path in (("GET", DATA), ("GET", "auth/token/lookup-self"), ("POST", "auth/token/create")):
                self.answers(send(token, verb, path), 401)
        bound = {"VAULT_TOKEN": parent, "KEYWARD_DPOP_KEY": key.file}
        FOLLOWER.run(KEYWARD, "grant", "create", "-bind", "secret/app", **bound)
        self.assertRegex(FOLLOWER.run(KEYWARD, "grant", "read", "-field=word", "secret/app", **bound), "^one")

    def test_a_login_asks_for_a_binding_and_gets_the_scopes_of_its_role(self):
        LEADER.root.sys.enable_auth_method("approle", path=self.name)
        role = f"auth/{self.name}/role/job"
        LEADER.write(role, role_id="job", token_policies="all", token_scopes="secrets.read")
        secret_id = LEADER.write(f"{role}/secret-id")["data"]["secret_id"]
        login = (KEYWARD, "login", "-method=approle", f"-path={self.name}", "-bind", "-token-only")
        login += "role_id=job", f"secret_id=@{file(secret_id)}"
        self.assertIn("-bind needs", FOLLOWER.run(*login, status=1))

        key, certificate = str(FOLDER / self.name), Certificate("CN=client")
        FOLLOWER.run(KEYWARD, "token", "key", key)
        self.assertEqual(pathlib.Path(key).stat().st_mode & 0o777, 0o600)
        for flags in (
            [f"-dpop-key={key}"],
            [f"-client-cert={certificate.files[0]}", f"-client-key={certificate.files[1]}"],
        ):
            token = FOLLOWER.run(*login, *flags).strip()
            self.answers(native(token), 401, "INVALID_TOKEN")
            self.assertIn("one", FOLLOWER.run(KEYWARD, "kv", "get", *flags, "secret/app", VAULT_TOKEN=token))
            said = FOLLOWER.run(KEYWARD, "kv", "delete", *flags, "secret/app", status=2, VAULT_TOKEN=token)
            self.assertIn("secrets.delete", said)


class Svids(Case):
    def setUp(self):
        super().setUp()
        self.root, self.domain = Certificate("CN=root", ca=True), f"{self.name}.example"
        self.web = f"spiffe://{self.domain}/ns/prod/sa/web"
        LEADER.write(f"sys/spiffe/trust-domains/{self.domain}", bundle_pem=self.root.pem)
        template = f"spiffe://{self.domain}/ns/{{ns}}/sa/{{sa}}"
        LEADER.write(f"sys/spiffe/workloads/{self.name}", spiffe_id=template, policies="all", scopes="secrets.read")

    def test_an_svid_reads_without_a_token(self):
        certificate = svid(Certificate("CN=issuing", self.root, ca=True), self.web)
        self.answers(native(certificate=certificate), 200)
        self.answers(send("", "POST", body={"data": {}}, certificate=certificate), 403)
        flags = (f"-client-cert={certificate.files[0]}", f"-client-key={certificate.files[1]}")
        self.assertEqual(FOLLOWER.run(KEYWARD, "kv", "get", *flags, "-field=word", "secret/app").strip(), "one")
        wait_for(lambda: [it for it in records(action="read") if it.get("subject", {}).get("id") == self.web])

        # An exact registration wins over the template.
        LEADER.write(f"sys/spiffe/workloads/{self.name}-web", spiffe_id=self.web, principal=f"service:prod:{self.name}")
        self.answers(native(certificate=certificate), 403, "ACCESS_DENIED")
        LEADER.write(f"secret/data/{self.name}", data={"word": "two"})
        LEADER.allow(f"service:prod:{self.name}", self.name)
        self.answers(send(path=f"secret/data/{self.name}", certificate=certificate), 200)
        LEADER.write("sys/oauth/denied", spiffe_id=self.web)
        self.rejected("subject is on the deny list", certificate=certificate)

    def test_wrong_certificates_have_their_cause_in_the_log(self):
        neighbour = Certificate("CN=root", ca=True)
        LEADER.write(f"sys/spiffe/trust-domains/other.{self.domain}", bundle_pem=neighbour.pem)
        for_servers = [x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH])]
        for cause, certificate in [
            ("exactly one URI", svid(self.root, self.web, "https://example.com")),
            ("can sign certificates", svid(self.root, self.web, ca=True)),
            ("lacks clientAuth", svid(self.root, self.web, more=for_servers)),
            ("expired", svid(self.root, self.web, life=(-7200, -60))),
            ("not the SPIFFE ID", svid(self.root, self.web.replace("prod", "%70rod"))),
            ("not configured", svid(self.root, self.web.replace("//", "//sub."))),
            ("no workload is registered", svid(self.root, self.web + "/more")),
        ]:
            self.rejected(cause, certificate=certificate)
        by_name = Certificate(f"CN={self.web}", self.root, x509.SubjectAlternativeName([x509.DNSName(self.domain)]))
        for certificate in (svid(neighbour, self.web), svid(None, self.web), by_name):
            self.answers(native(certificate=certificate), 401, "UNAUTHENTICATED")

    def test_a_bundle_is_fetched_from_its_endpoint(self):
        endpoint, new, old = (Issuer(), Certificate("CN=new", ca=True), svid(self.root, self.web))
        self.answers(native(certificate=old), 200)
        der = lambda certificate: "".join(certificate.pem.splitlines()[1:-1])
        keys = [{"use": "x509-svid", "x5c": [der(new)]}, {"use": "jwt-svid", "x5c": [der(self.root)]}]
        endpoint.pages["/bundle"] = {"keys": keys}
        settings = {"bundle_pem": "", "bundle_url": f"{endpoint.url}/bundle", "ca_pem": CA.pem}
        LEADER.write(f"sys/spiffe/trust-domains/{self.domain}", **settings)
        self.answers(native(certificate=svid(new, self.web)), 200)
        self.answers(native(certificate=old), 401)

    def test_a_token_beside_an_svid_is_bound_to_it_or_has_its_subject(self):
        certificate, issuer = svid(self.root, self.web), Issuer()
        create = lambda **more: LEADER.write("auth/token/create", policies=["app"], **more)["auth"]["client_token"]
        self.answers(native(create(), certificate=certificate), 401, "IDENTITY_CONFLICT")
        self.answers(native(create(bound_x5t=x5t(certificate)), certificate=certificate), 200)
        self.answers(native(create(), certificate=Certificate("CN=no SVID")), 200)
        LEADER.write(f"sys/oauth/issuers/{self.name}", issuer=issuer.url, ca_pem=CA.pem, policies="app")
        claims = {"aud": AUDIENCE, "client_id": "web", "jti": "one", "scope": "secrets.read"}
        self.answers(native(issuer.sign({"typ": "at+jwt"}, sub=self.web, **claims), certificate=certificate), 200)
        other = issuer.sign({"typ": "at+jwt"}, **claims)
        self.answers(native(other, certificate=certificate), 401, "IDENTITY_CONFLICT")
