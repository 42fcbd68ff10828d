"""Single sign-on knows a person by the provider's id. The provider is a mock on loopback."""

import re
import shlex
import unittest
from urllib.parse import parse_qsl, urlsplit

from harness import CA, KEYWARD, NUMBERS, Issuer, Node, file

REDIRECT = "http://localhost:8250/oidc/callback"
PASSWORD = "a-password-of-my-own"
OLD = "ann@old.example"
NEW = "ann@new.example"
SERVER = Node(sections='[tenants]\ndestinations = ["127.0.0.1"]')


class Team(unittest.TestCase):
    """A tenant for each test, with the administrator Olga."""

    claim = "sub"

    def setUp(self):
        self.node = SERVER.tenant(f"team{next(NUMBERS)}")
        invitation = self.node.write("sys/people", name="olga", admin=True)["data"]["invitation"]
        self.node.call("POST", "sys/invitation", {"password": PASSWORD}, invitation)
        self.node.root.auth.userpass.login("olga", PASSWORD)

        self.node.write("sys/auth/oidc", type="oidc")
        self.connect(Issuer())
        self.role(user_claim=self.claim, oidc_scopes="email", allowed_redirect_uris=REDIRECT)

    def connect(self, issuer, client="keyward"):
        self.issuer = issuer
        provider = {"oidc_discovery_url": issuer.url, "oidc_discovery_ca_pem": CA.pem}
        self.node.write("auth/oidc/config", oidc_client_id=client, oidc_client_secret="secret", **provider)

    def role(self, **settings):
        self.node.write("auth/oidc/role/staff", **settings)

    def olga(self, line, status=0):
        return self.node.run(KEYWARD, *shlex.split(line), status=status, VAULT_TOKEN=self.node.root.token)

    def follow_advice(self, line):
        self.olga(re.search(r"run `keyward ([^`]+)`", self.olga(line, status=2))[1])
        self.olga(line)

    def add_ann(self):
        self.olga(f"people add ann -sso={OLD}")
        self.olga("access allow ann read secret/app")

    def sign(self, subject, address, **claims):
        names = {"sub": subject, "email": address, "preferred_username": address, "email_verified": True}
        return self.issuer.sign(**names | claims)

    def log_in(self, subject="1", address=OLD, userinfo=None, **claims):
        """Returns the token, or None and keeps the cause."""
        url = self.node.write("auth/oidc/oidc/auth_url", role="staff", redirect_uri=REDIRECT)["data"]["auth_url"]
        query = dict(parse_qsl(urlsplit(url).query))
        signed = self.sign(subject, address, nonce=query["nonce"], **claims)
        self.issuer.pages["/token"] = {"id_token": signed, "access_token": "a"}
        self.issuer.pages["/userinfo"] = userinfo or {"sub": subject}

        answer = self.node.call("GET", "auth/oidc/oidc/callback", params={"state": query["state"], "code": "c"})
        if answer.ok:
            return answer.json()["auth"]["client_token"]

        self.assertIn(answer.status_code, (400, 403), answer.text)
        decision = answer.headers.get("Keyward-Decision")
        self.cause = self.node.write("policies/explain", decision_id=decision)["hint"] if decision else answer.text
        return None

    def reads(self, token):
        if token is None:
            self.fail(self.cause)
        return self.node.call("GET", "secret/data/app", token=token).ok

    def refused(self, token, cause):
        self.assertIsNone(token)
        self.assertIn(cause, self.cause)


class AnyClaim:
    def test_offboarding_follows_a_new_address(self):
        self.add_ann()
        self.log_in(address=OLD.upper())
        token = self.log_in(address=NEW)
        self.assertTrue(self.reads(token))

        self.assertIn("secret/app", self.olga("offboard -yes ann"))
        self.assertFalse(self.reads(token))
        self.assertIsNone(self.log_in(address="third@new.example"))

    def test_a_removed_person_does_not_return_as_the_next_holder_of_her_address(self):
        self.add_ann()
        self.log_in()
        self.olga("people remove -yes ann")
        self.add_ann()
        self.assertIsNone(self.log_in(address=NEW))
        self.assertTrue(self.reads(self.log_in("2")))

    def test_a_removed_person_can_be_added_again(self):
        self.add_ann()
        self.log_in()
        self.olga("people remove -yes ann")
        self.assertIsNone(self.log_in())
        self.add_ann()
        self.assertTrue(self.reads(self.log_in()))

    def test_an_unverified_address_claims_nobody(self):
        self.add_ann()
        self.refused(self.log_in("2", email_verified=False), "not verified")
        self.refused(self.log_in("2", email_verified=None, xms_edov="0"), "not verified")
        self.assertTrue(self.reads(self.log_in()))

    def test_a_denial_of_the_first_address_stays(self):
        self.add_ann()
        self.deny(OLD)
        self.assertFalse(self.reads(self.log_in()))
        self.assertFalse(self.reads(self.log_in(address=NEW)))

    def deny(self, name):
        rule = f'{{"effect": "deny", "principal": "user:{name}", "actions": ["secrets:read"], "resources": ["secret/*"]}}'
        self.olga(f"authz policy write -yes denial {file(rule)}")

    def test_a_new_account_replaces_the_former_one(self):
        self.add_ann()
        self.log_in()
        self.olga(f"people change ann -sso={OLD}")
        self.assertTrue(self.reads(self.log_in("2")))
        self.refused(self.log_in("1", NEW), "was changed")

    def test_a_new_address_cannot_be_added_as_a_second_person(self):
        self.add_ann()
        self.log_in()
        self.log_in(address=NEW)
        self.assertIn("belongs to `ann`", self.olga(f"people add anna -sso={NEW}", status=2))

    def test_a_person_who_tried_single_sign_on_can_move_to_it(self):
        self.olga("people add ann")
        self.olga("access allow ann read secret/app")
        self.assertFalse(self.reads(self.log_in()))
        self.follow_advice(f"people change ann -sso={OLD}")
        self.assertTrue(self.reads(self.log_in()))


class BySubject(AnyClaim, Team):
    def test_a_reused_address_is_another_person(self):
        self.add_ann()
        self.log_in()
        self.assertFalse(self.reads(self.log_in("2")))

    def test_an_address_needs_a_claim_that_verifies_it(self):
        self.add_ann()
        self.refused(self.log_in(email_verified=None), "not verified")
        self.assertTrue(self.reads(self.log_in(email_verified=None, xms_edov=True)))

    def test_offboarding_is_not_clean_after_a_login_without_an_address(self):
        self.log_in(address=None)
        self.add_ann()
        printed = self.olga("offboard -yes ann")
        self.assertIn("without a verified address", printed)
        self.assertIn("; exposed", printed)

    def test_logins_without_an_address_become_the_added_person(self):
        self.role(oidc_scopes="groups", token_policies="app")
        token = self.log_in(address=None)
        self.follow_advice(f"people add ann -sso={OLD}")
        self.refused(self.log_in(email_verified=False), "not verified")
        self.log_in()
        self.assertTrue(self.reads(token))

        self.olga("offboard -yes ann")
        self.assertFalse(self.reads(token))


class ByAddress(AnyClaim, Team):
    claim = "email"

    def test_a_reused_address_is_refused_until_it_is_free(self):
        self.add_ann()
        self.log_in()
        self.refused(self.log_in("2"), "another account")

        self.olga(f"people change ann -sso={NEW}")
        self.assertFalse(self.reads(self.log_in("2")))
        self.assertTrue(self.reads(self.log_in("1", NEW)))

    def test_a_denial_of_the_new_address_applies(self):
        self.add_ann()
        self.deny(NEW)
        self.assertTrue(self.reads(self.log_in()))
        self.assertFalse(self.reads(self.log_in(address=NEW)))

    def test_a_person_whom_nobody_added_keeps_her_access(self):
        self.log_in()
        self.olga(f"access allow {OLD} read secret/app")
        self.assertTrue(self.reads(self.log_in(address=NEW)))

    def test_a_user_name_follows_the_id_too(self):
        self.role(user_claim="preferred_username")
        self.add_ann()
        self.log_in(address=OLD.upper(), email=None, email_verified=None)
        self.assertTrue(self.reads(self.log_in(address="ann-lee")))

    def test_the_role_can_change_to_the_subject(self):
        self.add_ann()
        self.log_in()
        self.role(user_claim="sub")
        self.assertTrue(self.reads(self.log_in(address=NEW)))

    def test_a_new_provider_may_have_other_ids(self):
        self.add_ann()
        self.log_in()
        self.connect(Issuer())
        self.assertFalse(self.reads(self.log_in("1", NEW)))
        self.assertTrue(self.reads(self.log_in("2")))

    def test_a_new_client_of_entra_has_other_ids(self):
        self.add_ann()
        self.log_in(tid="acme")
        self.connect(self.issuer, "second")
        self.assertTrue(self.reads(self.log_in("2", tid="acme", aud="second")))

    def test_people_can_share_a_claim(self):
        self.role(user_claim="department", token_policies="app")
        for subject in "12":
            self.assertTrue(self.reads(self.log_in(subject, department="sales")))

    def test_a_login_without_a_browser_follows_the_id(self):
        self.add_ann()
        self.log_in()
        self.node.write("auth/oidc/role/script", role_type="jwt", user_claim="email", bound_audiences="keyward")
        answer = self.node.write("auth/oidc/login", role="script", jwt=self.sign("1", NEW))
        self.assertTrue(self.reads(answer["auth"]["client_token"]))

    def access_token_after_anns_login(self, subject, address):
        self.add_ann()
        self.log_in()
        accessor = self.node.root.read("sys/auth/oidc")["data"]["accessor"]
        issuer = {"issuer": self.issuer.url, "ca_pem": CA.pem, "audience": "secrets", "entity_claim": "email"}
        self.node.write("sys/oauth/issuers/sso", entity_mount_accessor=accessor, **issuer)
        claims = {"aud": "secrets", "client_id": "app", "jti": "1", "scope": "secrets.read"}
        return self.sign(subject, address, headers={"typ": "at+jwt"}, **claims)

    def test_an_access_token_follows_the_id(self):
        self.assertTrue(self.reads(self.access_token_after_anns_login("1", NEW)))

    def test_an_access_token_inherits_nothing_by_a_reused_address(self):
        self.assertFalse(self.reads(self.access_token_after_anns_login("2", OLD)))

    def test_an_access_token_may_have_the_address_as_its_subject(self):
        self.assertTrue(self.reads(self.access_token_after_anns_login(OLD, OLD)))


class Groups(Team):
    def setUp(self):
        super().setUp()
        self.role(groups_claim="groups")
        self.olga("auth link-group oidc ops")
        self.olga("access allow ops read secret/app")

    def test_a_person_without_groups_logs_in_and_leaves_them(self):
        token = self.log_in(groups=["ops"])
        self.assertTrue(self.reads(token))
        self.assertFalse(self.reads(self.log_in()))
        self.assertFalse(self.reads(token))

    def test_a_failed_or_truncated_list_is_refused(self):
        elsewhere = {"_claim_names": {"groups": "source"}}
        self.refused(self.log_in(userinfo=lambda _: (500, {})), "UserInfo")
        self.refused(self.log_in(**elsewhere), "overage")
        self.refused(self.log_in(userinfo={"sub": "1"} | elsewhere), "overage")
        self.refused(self.log_in(hasgroups=True), "overage")
        self.refused(self.log_in(groups=["ops"], **elsewhere), "incomplete")
        self.role(groups_claim="/realm/roles")
        self.refused(self.log_in(_claim_names={"realm": "source"}), "distributed")

    def test_a_linked_group_keeps_its_own_members(self):
        self.olga(f"people add ann -sso={OLD} -group=developers")
        self.olga("access allow developers read secret/app")
        for _ in range(2):
            self.olga("auth link-group oidc developers -sso='/Web Team'")
        self.assertTrue(self.reads(self.log_in()))
        self.assertTrue(self.reads(self.log_in("2", NEW, groups=["/Web Team"])))

    def test_a_link_is_not_replaced(self):
        self.assertIn("already linked", self.olga("auth link-group oidc ops -sso=other", status=1))

    def test_a_link_needs_a_claim_for_groups(self):
        self.role(groups_claim="")
        self.assertIn("groups_claim", self.olga("auth link-group oidc staff", status=1))
