"""The guide that sets up a team, and the logins of those whom it adds. Every issuer is a mock on loopback."""

import json
import os
import pathlib
import re
import unittest
import urllib.parse

import requests
from harness import CA, FOLDER, KEYWARD, Issuer, Node, program, wait_for

GUIDE = (pathlib.Path(__file__).resolve().parents[3] / "docs/guides/team.md").read_text()
BLOCKS = re.findall(r"```console\n(.*?)```", GUIDE, re.DOTALL)
SETUP, REVIEW = (re.findall(r"^\$ (.*)", block, re.MULTILINE) for block in BLOCKS)
SECRETS = ["dev/shop", "staging/shop", "staging/billing", "prod/shop", "prod/billing", "prod/mailer"]
PASSWORD = "a-password-of-my-own"
PROGRAMS = FOLDER / "programs"
PROGRAMS.mkdir()
(PROGRAMS / "keyward").symlink_to(KEYWARD)
for client, key in (("gh", "full_name"), ("glab", "path_with_namespace")):
    (PROGRAMS / client).write_text(f"""#!/bin/sh
case $3 in
*/branches/main) printf '{{"name": "%s"}}' "$BRANCH" ;;
*) printf '{{"id": 42, "{key}": "Acme/shop", "default_branch": "%s"}}' "${{DEFAULT_BRANCH:-main}}" ;;
esac
""")
    (PROGRAMS / client).chmod(0o700)


class Team(unittest.TestCase):
    server = Node(sections='[tenants]\ndestinations = ["127.0.0.1"]')

    def setUp(self):
        self.node = self.server
        self.issuer = Issuer()

    def shell(self, line, status=0, **variables):
        if re.search(r" -(github|gitlab|kubernetes)=", line):
            line += f" -issuer={self.issuer.url} -issuer-ca={CA.files[0]}"
        variables = {"VAULT_TOKEN": self.node.root.token, "PATH": f"{PROGRAMS}:{os.environ['PATH']}"} | variables
        return self.node.run("sh", "-ec", f"cd {FOLDER}\n{line}", status=status, **variables)

    def log_in(self, path, **body):
        answer = self.node.call("POST", f"auth/{path}", body)
        return answer.json()["auth"]["client_token"] if answer.ok else None

    def reaches(self, token, verb="GET", secrets=SECRETS):
        self.assertTrue(token)
        body = {"data": {"word": "new"}} if verb == "POST" else None
        return [path for path in secrets if self.node.call(verb, f"secret/data/{path}", body, token).ok]

    def test_the_guide(self):
        self.assertLessEqual(len(SETUP), 20)
        self.node.root.sys.disable_secrets_engine("secret")
        printed = {}
        for line in SETUP:
            printed.setdefault(line.split()[3], self.shell(line))
        for line in SETUP:
            self.assertNotRegex(self.shell(line), r"(?m)^(link|secret_id) ", line)
        for path in SECRETS:
            self.node.write(f"secret/data/{path}", data={"word": path})

        tokens = {}
        for name in ("olga", "ben", "carl"):
            link = re.search(r"https://\S+/ui/invitation#\S+", printed[name])[0]
            self.shell(f"echo {PASSWORD} | keyward people accept '{link}'", VAULT_TOKEN="")
            tokens[name] = self.log_in(f"userpass/login/{name}", password=PASSWORD)
        self.assertIn("was used", self.shell(f"echo {PASSWORD} | keyward people accept '{link}'", status=2))

        job = {"aud": self.node.url, "repository_id": "42", "repository": "Acme/shop"}
        job |= {"ref": "refs/heads/main", "event_name": "push"}
        self.assertIn(f"jwtGithubAudience: {self.node.url}\n", printed["deploy"])
        self.assertIn('role: "deploy"\n', printed["deploy"])
        tokens["deploy"] = self.log_in("github-deploy/login", role="deploy", jwt=self.issuer.sign(**job))
        for claim in job:
            other = self.issuer.sign(**job | {claim: "other"})
            self.assertIsNone(self.log_in("github-deploy/login", role="deploy", jwt=other), claim)

        (FOLDER / "billing.secret-id").write_text(re.search(r"^secret_id +(\S+)", printed["billing"], re.MULTILINE)[1])
        lines = printed["billing"][printed["billing"].index("# Save") :]
        tokens["billing"] = self.shell(lines + "keyward print token", VAULT_TOKEN="").split()[-1]

        for name, reads, writes in (
            ("olga", SECRETS, SECRETS),
            ("ben", SECRETS[:3], SECRETS[:1]),
            ("carl", ["staging/shop"], []),
            ("deploy", ["prod/shop"], []),
            ("billing", ["prod/billing"], []),
        ):
            self.assertEqual((self.reaches(tokens[name]), self.reaches(tokens[name], "POST")), (reads, writes), name)

        def vault(name, line, status=0):
            return self.shell(f"{program('vault', 'KEYWARD_VAULT')} {line}", status, VAULT_TOKEN=tokens[name])

        tokens["carl"] = vault("carl", f"login -token-only -method=userpass username=carl password={PASSWORD}").strip()
        self.assertEqual(json.loads(vault("carl", "kv list -format=json secret")), ["staging/"])
        self.assertEqual(json.loads(vault("carl", "kv list -format=json secret/staging")), ["shop"])
        self.assertEqual(vault("carl", "kv get -mount=secret -field=word staging/shop"), "new")
        vault("ben", "kv patch secret/dev/shop more=1")
        vault("ben", "kv delete secret/dev/shop")
        self.assertIn("permission denied", vault("ben", "kv destroy -versions=1 secret/dev/shop", 2))

        for line in REVIEW:
            self.shell(line, VAULT_TOKEN=tokens["olga"])
        self.assertEqual(self.reaches(tokens["carl"]), [])
        self.assertEqual(self.reaches(tokens["ben"], "POST"), SECRETS)
        self.shell("keyward people change olga -admin=false")
        self.shell("keyward people list", status=2, VAULT_TOKEN=tokens["olga"])

    def test_two_branches_of_a_gitlab_project_are_two_machines(self):
        self.node = self.server.tenant("lab")
        job = {"aud": self.node.url, "project_id": "42", "project_path": "Acme/shop"}
        job |= {"ref_type": "branch", "ref_protected": "true", "pipeline_source": "push"}
        tokens = []
        for branch in ("main", "next"):
            printed = self.shell(f"keyward machine add {branch} -gitlab=acme/shop -branch={branch}")
            script = "\n".join([*re.findall(r"^  - (.*)", printed, re.MULTILINE), "keyward print token"])
            script = f"unset VAULT_ADDR VAULT_CACERT\n{script}"
            tokens.append(self.shell(script, VAULT_TOKEN="", ID_TOKEN=self.issuer.sign(ref=branch, **job)).split()[-1])
        self.shell("keyward access allow main read secret/app")
        self.assertEqual([self.reaches(token, secrets=["app"]) for token in tokens], [["app"], []])
        renewed = self.shell("keyward token renew -increment=5h -format=json", VAULT_TOKEN=tokens[0])
        self.assertEqual(json.loads(renewed)["auth"]["lease_duration"], 5 * 3600)
        for claim in [*job, "ref"]:
            other = self.issuer.sign(**job | {"ref": "main", claim: "other"})
            self.assertIsNone(self.log_in("gitlab-main/login", role="main", jwt=other), claim)

    def github_job_logs_in(self, event="push", branch="main"):
        job = {"aud": self.node.url, "repository_id": "42", "repository": "Acme/shop"}
        token = self.issuer.sign(ref=f"refs/heads/{branch}", event_name=event, **job)
        return bool(self.log_in("github-deploy/login", role="deploy", jwt=token))

    def test_a_github_job_logs_in_for_its_branch_but_for_no_pull_request(self):
        self.node = self.server.tenant("triggers")
        self.shell("keyward machine add deploy -github=acme/shop")
        ordinary = ["push", "workflow_dispatch", "schedule", "repository_dispatch"]
        others = ["pull_request", "pull_request_target", "workflow_run", "issue_comment", "merge_group"]
        self.assertEqual([event for event in ordinary + others if self.github_job_logs_in(event)], ordinary)

    def test_a_job_changes_to_another_branch(self):
        self.node = self.server.tenant("branches")
        self.shell("keyward machine add deploy -github=acme/shop")
        self.shell("keyward machine change deploy -branch=release")
        self.assertTrue(self.github_job_logs_in(branch="release"))
        self.assertFalse(self.github_job_logs_in(branch="main"))
        self.assertFalse(self.github_job_logs_in("pull_request_target", "release"))

    def test_a_github_job_gets_the_ca_and_a_node_that_serves(self):
        self.node = Node()
        others = [Node(joins=self.node) for _ in range(2)]

        def voters():
            servers = self.node.root.read("sys/storage/raft/configuration")["data"]["config"]["servers"]
            return [server for server in servers if server["voter"]]

        # Only unsealed voters can elect another leader.
        wait_for(lambda: len(voters()) == 3)
        wait_for(lambda: not any(node.call("GET", "sys/seal-status").json()["sealed"] for node in others))

        printed = self.shell("keyward machine add deploy -github=acme/shop")
        self.assertIn("NODE_EXTRA_CA_CERTS: ${{ steps.keyward.outputs.ca }}\n", printed)
        self.assertNotIn("caCertificate", printed)

        self.node.process.kill()
        step = re.search(r"run: \|\n(.*?)\n  - uses", printed, re.DOTALL)[1]
        self.shell(step, GITHUB_OUTPUT="github-output", RUNNER_TEMP=str(FOLDER))
        outputs = dict(line.split("=", 1) for line in (FOLDER / "github-output").read_text().splitlines())
        self.assertIn(outputs["url"], [node.url for node in others])
        self.assertTrue(pathlib.Path(outputs["ca"]).read_text().startswith(CA.pem))

    def test_a_github_job_also_trusts_the_authorities_of_its_runner(self):
        self.node = self.server.tenant("authorities")
        printed = self.shell("keyward machine add deploy -github=acme/shop")
        step = re.search(r"run: \|\n(.*?)\n  - uses", printed, re.DOTALL)[1]

        (FOLDER / "runner.pem").write_text("the runner's authorities\n")
        self.shell(step, GITHUB_OUTPUT="trust-output", RUNNER_TEMP=str(FOLDER), SSL_CERT_FILE="runner.pem")
        bundle = pathlib.Path((FOLDER / "trust-output").read_text().strip().removeprefix("ca=")).read_text()
        self.assertTrue(bundle.startswith(CA.pem))
        self.assertIn("\nthe runner's authorities\n", bundle)

    def test_the_default_branch_counts_only_without_main(self):
        self.node = self.server.tenant("defaults")
        for system in ("github", "gitlab"):
            printed = self.shell(f"keyward machine add old-{system} -{system}=acme/shop", DEFAULT_BRANCH="master")
            self.assertIn("branch master (", printed)

            both = {"DEFAULT_BRANCH": "develop", "BRANCH": "main"}
            printed = self.shell(f"keyward machine add flow-{system} -{system}=acme/shop", **both)
            self.assertIn("branch main (", printed)

    def test_a_pod(self):
        self.node = self.server.tenant("pods")
        self.issuer.pages["/openid/v1/jwks"] = self.issuer.pages["/keys"]
        self.shell("keyward machine add web -kubernetes=shop/web")
        self.shell("keyward access allow web read secret/app")

        def log_in(namespace="shop", name="web", audience="keyward"):
            account = {"kubernetes.io": {"namespace": namespace, "serviceaccount": {"name": name, "uid": "1"}}}
            token = self.issuer.sign(sub=f"system:serviceaccount:{namespace}:{name}", aud=[audience], **account)
            return self.log_in("kubernetes/login", role="web", jwt=token)

        self.assertEqual(self.reaches(log_in(), secrets=["app"]), ["app"])
        self.assertEqual([log_in(namespace="x"), log_in(name="x"), log_in(audience="x")], [None] * 3)

    def test_a_binding_that_no_token_matches_is_refused(self):
        for flags in (
            "-id=42 -github=github.com/acme/shop",
            "-id=42 -gitlab=acme/shop.git",
            "-id=42 -github=acme/shop -branch=refs/tags/v1",
            "-kubernetes=Shop/web",
        ):
            self.assertIn("must be", self.shell(f"keyward machine add never {flags}", status=2))

    def test_an_issuer_that_fails_leaves_nothing_behind(self):
        self.node = self.server.tenant("failure")
        self.issuer.pages.clear()
        self.shell("keyward machine add job -github=acme/shop", status=2)
        self.assertTrue(self.issuer.requests)
        self.assertEqual(list(self.node.root.sys.list_auth_methods()["data"]), ["token/"])

    def test_the_form_for_single_sign_on(self):
        console = f"{self.node.url}/ui/"
        browser = requests.Session()

        def post(page, csrf, form):
            return browser.post(console + page, form, headers={"X-Keyward-CSRF": csrf}, verify=CA.files[0])

        post("login", "none", {"method": "token", "token": self.node.root.token})
        csrf = browser.get(f"{console}session", verify=CA.files[0]).json()[1]
        form = {"kind": "sso", "do": "new", "console": console, "client_id": "keyward", "client_secret": "secret"}
        form |= {"user_claim": "email", "token_ttl": "8h", "issuer": self.issuer.url, "issuer_ca": CA.pem}
        entra = {"issuer": f"{self.issuer.url}/login.microsoftonline.com/v2.0"}
        self.assertIn("Nobody could log in", post("form", csrf, form | entra).text)
        self.assertEqual(post("form", csrf, form).status_code, 204)

    def test_single_sign_on_before_the_first_login(self):
        self.node = self.server.tenant("sso")
        back = f"{self.issuer.url}/callback"
        self.node.write("sys/auth/oidc", type="oidc")
        provider = {"oidc_discovery_url": self.issuer.url, "oidc_discovery_ca_pem": CA.pem}
        self.node.write("auth/oidc/config", oidc_client_id="keyward", oidc_client_secret="secret", **provider)
        self.node.write("auth/oidc/role/staff", user_claim="sub", allowed_redirect_uris=back)
        self.assertIn("claim `sub`", self.shell("keyward people add bob -sso=bob@acme.example", status=2))
        self.node.write("auth/oidc/role/staff", user_claim="email")
        self.shell("keyward people add bob -sso=bob@acme.example -group=crew")
        self.shell("keyward access allow crew read secret/app")
        self.assertIn("belongs to `bob`", self.shell("keyward people add eve -sso=Bob@acme.example", status=2))
        self.assertIn("already has a login", self.shell("keyward people invite bob", status=2))

        def log_in(email, verified=None, userinfo=None, subject="bob"):
            url = self.node.write("auth/oidc/oidc/auth_url", role="staff", redirect_uri=back)["data"]["auth_url"]
            query = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(url).query))
            signed = self.issuer.sign(sub=subject, nonce=query["nonce"], email=email, email_verified=verified)
            self.issuer.pages["/token"] = {"id_token": signed, "access_token": "a"}
            self.issuer.pages["/userinfo"] = {"sub": subject} | (userinfo or {})
            answer = self.node.call("GET", "auth/oidc/oidc/callback", params={"state": query["state"], "code": "c"})
            return self.reaches(answer.json()["auth"]["client_token"], secrets=["app"]) if answer.ok else None

        self.assertEqual(log_in("bob@acme.example"), ["app"])
        self.assertIsNone(log_in("bob@acme.example", False))
        self.assertEqual(log_in("Bob@Acme.example", "true"), ["app"])
        self.assertIsNone(log_in("Bob@Acme.example", subject="other"))
        for _ in range(2):
            self.assertEqual(log_in("not-added@acme.example", False, subject="other"), [])
        for address, reached in (("bob@acme.example", ["app"]), ("eve@acme.example", None)):
            self.assertEqual(log_in("bob@acme.example", userinfo={"email": address, "email_verified": True}), reached)


class TeamInGit(unittest.TestCase):
    server = Node(sections='[tenants]\ndestinations = ["127.0.0.1"]')
    setUp, shell, log_in = Team.setUp, Team.shell, Team.log_in

    def test_a_pull_request_plans_and_a_merge_applies(self):
        (team,) = re.findall(r"```toml\n(.*?)```", GUIDE, re.DOTALL)
        authority = pathlib.Path(CA.files[0]).read_text()
        issuer = f"issuer = {json.dumps(self.issuer.url)}, issuer_ca = {json.dumps(authority)}"
        team = team.replace("{ github =", f"{{ {issuer}, github =")
        (FOLDER / "team.toml").write_text(team)
        self.shell("keyward team apply team.toml")
        self.shell("keyward team export > export.toml; keyward team apply export.toml -dry-run")

        def job(machine, ref, event):
            claims = {"aud": self.node.url, "repository_id": "43", "repository": "acme/access"}
            jwt = self.issuer.sign(**claims, ref=ref, event_name=event)
            return self.log_in(f"github-{machine}/login", role=machine, jwt=jwt)

        self.assertIsNone(job("team-apply", "refs/pull/1/merge", "pull_request"))
        self.assertIsNone(job("team-plan", "refs/heads/main", "push"))
        planner = job("team-plan", "refs/pull/1/merge", "pull_request")
        applier = job("team-apply", "refs/heads/main", "push")

        (FOLDER / "team.toml").write_text(team.replace("id = 42", 'id = 42, branch = "release"'))
        plan = self.shell("keyward team apply team.toml -dry-run", status=3, VAULT_TOKEN=planner)
        self.assertIn("~ let `deploy` log in on the branch release, in place of main", plan)
        self.shell("keyward team apply team.toml", status=2, VAULT_TOKEN=planner)
        self.shell("keyward team apply team.toml", VAULT_TOKEN=applier)
        self.shell("keyward team apply team.toml -dry-run", VAULT_TOKEN=planner)

        claims = {"aud": self.node.url, "repository_id": "42", "repository": "acme/shop", "event_name": "push"}
        for branch, logs_in in (("main", False), ("release", True)):
            jwt = self.issuer.sign(**claims, ref=f"refs/heads/{branch}")
            self.assertEqual(bool(self.log_in("github-deploy/login", role="deploy", jwt=jwt)), logs_in, branch)

        # A role that has lost its branch by hand is drift, which the file mends.
        path = "auth/github-deploy/role/deploy"
        role = self.node.root.read(path)["data"]
        loose = {name: value for name, value in role["bound_claims"].items() if name != "ref"}
        self.node.root.write_data(path, data={"role_type": "jwt", "bound_claims": loose})
        self.assertIn("`ref`", self.shell("keyward team apply team.toml -dry-run", status=3))
        self.shell("keyward team apply team.toml")
        self.assertEqual(self.node.root.read(path)["data"]["bound_claims"], role["bound_claims"])

        # Another CA and a second role are drift too, which it refuses.
        listed = (FOLDER / "team.toml").read_text()
        (FOLDER / "other.toml").write_text(listed.replace(f", issuer_ca = {json.dumps(authority)}", ""))
        self.assertIn("another `issuer_ca`", self.shell("keyward team apply other.toml -dry-run", status=3))
        self.shell("keyward team apply other.toml", status=2)
        second = {name: role[name] for name in ("role_type", "user_claim", "bound_audiences", "bound_claims")}
        self.node.root.write_data(f"{path}-2", data=second)
        self.assertIn("each of the 2 roles", self.shell("keyward team apply team.toml -dry-run", status=3))
