"""Second factors with `keyward`, `vault` and hvac. `cryptography` computes the codes.

A time step is accepted once, so each person uses the present step, the next one, and then recovery codes.
"""

import base64
import json
import os
import pathlib
import pty
import re
import select
import subprocess
import tempfile
import time
from urllib.parse import parse_qsl, urlparse

import hvac
from cryptography.hazmat.primitives.hashes import SHA1
from cryptography.hazmat.primitives.twofactor.totp import TOTP
from harness import CA, ENVIRONMENT, FOLDER, KEYWARD, Case, Node, file, program

WRONG = "0000000"


def code(key, step=0):
    key = dict(parse_qsl(urlparse(key).query)).get("secret", key)
    seed = base64.b32decode(key + "=" * (-len(key) % 8))
    return TOTP(seed, 6, SHA1(), 30, enforce_key_length=False).generate(time.time() + 30 * step).decode()


class Terminal:
    """A shell command with a controlling terminal."""

    def __init__(self, line, variables):
        self.screen, self.seen = "", 0
        self.master, slave = pty.openpty()
        streams = {"stdin": slave, "stdout": slave, "stderr": slave}
        self.process = subprocess.Popen(["setsid", "-wc", "sh", "-c", line], env=variables, **streams)
        os.close(slave)

    def read(self):
        assert select.select([self.master], [], [], 60)[0], self.screen
        try:
            more = os.read(self.master, 65536)
        except OSError:
            more = b""
        self.screen += more.decode(errors="replace").replace("\r", "")
        return more

    def expect(self, pattern):
        while not (found := re.compile(pattern).search(self.screen, self.seen)):
            assert self.read(), (pattern, self.screen)
        self.seen = found.end()
        return found

    def answer(self, prompt, text):
        self.expect(prompt)
        os.write(self.master, f"{text}\n".encode())
        return self

    def end(self, status=0):
        while self.read():
            pass
        os.close(self.master)
        assert self.process.wait(60) == status, self.screen
        return self.screen


class Mfa(Case):
    node, method = Node(), "userpass"

    @classmethod
    def setUpClass(cls):
        cls.totp = cls.node.write("identity/mfa/method/totp", issuer="Acme", method_name="app")["data"]["method_id"]
        cls.node.write("secret/data/prod", data={"word": "two"})
        cls.node.write("secret/data/ticketed", data={"word": "three"})
        cls.node.allow("policy:staff", "prod", ["secrets:read", "secrets:write"], mfa=True)
        cls.node.allow("policy:staff", "ticketed", ticketRequired=True)

    def setUp(self):
        super().setUp()
        self.home = pathlib.Path(tempfile.mkdtemp(dir=FOLDER))
        self.variables = ENVIRONMENT | {"HOME": str(self.home), "CHECKPOINT_DISABLE": "1", "keyward": KEYWARD}
        self.variables |= {"VAULT_ADDR": self.node.url, "VAULT_CACERT": CA.files[0]}
        self.node.write(f"{self.at}/users/ann", password="pw", token_policies="app,staff")
        self.login = f"login -method=userpass -path={self.mount} -no-print username=ann password=@{file('pw')}"

    def enforce(self):
        path = f"identity/mfa/login-enforcement/{self.mount}"
        self.node.write(path, mfa_method_ids=[self.totp], auth_method_accessors=[self.accessor])

    def shell(self, line, status=0, **variables):
        """Runs a command without a terminal, and returns its standard output, or its standard error if it fails."""
        settings = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True, "start_new_session": True}
        done = subprocess.run(line, shell=True, env=self.variables | variables, timeout=60, **settings)
        self.assertEqual(done.returncode, status, (line, done.stdout, done.stderr))
        return done.stderr if status else done.stdout

    def terminal(self, line, **variables):
        return Terminal(line, self.variables | variables)

    def stored(self, name=".keyward-token"):
        return (self.home / name).read_text()

    def enrol(self):
        """Enrols as a script does. Returns the key and the recovery codes."""
        self.shell(f"$keyward {self.login}")
        key = self.shell("$keyward mfa enrol -method=app -field=secret")
        recovery = json.loads(self.shell(f"$keyward mfa confirm -format=json {code(key)}"))["recovery_codes"]
        return key, recovery

    def password_token(self):
        """After an enrolment, only a login from before it lacks the second factor."""
        return self.node.client().auth.userpass.login("ann", "pw", mount_point=self.mount)["auth"]["client_token"]

    def generate(self):
        """Gives the person a key as a Vault administrator does, and makes it necessary."""
        entity = self.node.client().auth.userpass.login("ann", "pw", mount_point=self.mount)["auth"]["entity_id"]
        url = self.node.write("identity/mfa/method/totp/admin-generate", method_id=self.totp, entity_id=entity)
        self.enforce()
        return url["data"]["url"]

    def test_vault_login(self):
        self.variables["vault"], key = program("vault", "KEYWARD_VAULT"), self.generate()
        self.terminal(f"$vault {self.login}").answer(f'methodID "{self.totp}".*:', first := code(key)).end()
        self.assertTrue(self.reads(self.stored(".vault-token"), "prod"))
        login = self.login.replace("login", "login -mfa=$code", 1)
        self.assertIn("already used", self.shell(f"$vault {login}", 2, code=f"{self.totp}:{first}"))
        (self.home / ".vault-token").unlink()
        self.shell(f"$vault {login}", code=f"app:{code(key, 1)}")
        self.assertEqual(self.shell("$vault kv get -field=word secret/prod"), "two")

    def test_vault_login_says_how_to_enrol(self):
        self.variables["vault"] = program("vault", "KEYWARD_VAULT")
        self.enforce()
        self.assertIn("keyward mfa enrol", " ".join(self.shell(f"$vault {self.login.replace('-no-print', '')} 2>&1").split()))
        self.assertFalse(self.reads(self.stored(".vault-token")))

    def test_hvac(self):
        key, client = self.generate(), self.node.client()
        waiting = client.auth.userpass.login("ann", "pw", mount_point=self.mount)["auth"]
        self.assertEqual(waiting["client_token"], "")
        request = {"mfa_request_id": waiting["mfa_requirement"]["mfa_request_id"]}
        with self.assertRaises(hvac.exceptions.Forbidden):
            client.login("/v1/sys/mfa/validate", json=request | {"mfa_payload": {self.totp: [WRONG]}})
        client.login("/v1/sys/mfa/validate", json=request | {"mfa_payload": {self.totp: [code(key)]}})
        self.assertEqual(client.read("secret/data/prod")["data"]["data"], {"word": "two"})
        header = {"X-Vault-MFA": f"{self.totp}:{code(key, 1)}"}
        at_once = self.node.client().login(f"/v1/{self.at}/login/ann", json={"password": "pw"}, headers=header)
        self.assertTrue(self.reads(at_once["auth"]["client_token"], "prod"))

    def test_login_enrols_and_then_asks_for_a_code(self):
        self.enforce()
        self.assertIn("keyward mfa enrol", self.shell(f"$keyward {self.login}", 2))
        self.assertFalse(self.reads(self.stored()))

        terminal = self.terminal(f"$keyward {self.login.replace('-no-print', '-token-only')} > $HOME/token")
        key = terminal.expect(r"█▀▀▀▀▀█[\s\S]*key: (\w+)\n")[1]
        terminal.answer("from the app: ", WRONG).answer("try again[\\s\\S]*from the app: ", code(key))
        recovery = terminal.end().split("not shown again:")[1].split()
        self.assertTrue(self.reads(self.stored("token").strip(), "prod"))

        self.assertIn("-mfa=CODE", self.shell(f"$keyward {self.login}", 2))
        self.assertIn("the code is wrong", self.shell(f"$keyward {self.login} -mfa=app:{WRONG}", 2))
        screen = self.terminal(f"$keyward {self.login}").answer("code: ", typed := code(key, 1)).end()
        self.assertNotIn(typed, screen)
        tokens = {self.stored()}
        self.shell(f"echo {recovery[0]} | $keyward {self.login} -mfa=-")
        tokens.add(self.stored())
        self.shell(f"$keyward {self.login}", KEYWARD_MFA=f"app:{recovery[1]}\r\n")
        tokens.add(self.stored())
        self.assertEqual([self.reads(token, "prod") for token in tokens], [True] * 3)

        write = f"$keyward write {self.at}/login/ann password=pw"
        self.assertIn("mfa_request_id", self.shell(write))
        self.assertIn("no field", self.shell(f"{write} -field=token", 1))

    def test_commands_ask_for_a_code_on_the_terminal_only(self):
        get = "$keyward kv get -field=word secret/prod"
        self.shell(f"$keyward {self.login}")
        self.assertIn("keyward mfa enrol", self.terminal(get).end(2))
        earlier = [self.password_token() for _ in range(3)]
        key, recovery = self.enrol()

        self.shell(f"$keyward login -no-print {earlier.pop()}")
        self.assertIn("keyward mfa verify", self.shell(f"echo {code(key, 1)} | {get}", 2))
        self.assertIn("keyward mfa verify", self.terminal(f"{get} -non-interactive").end(2))
        self.assertIn("nothing was given", self.terminal(get).answer("code: ", "").end(1))
        put = "printf two | $keyward kv put secret/prod word=- -field=version > $HOME/out"
        version = self.node.write("secret/data/prod", data={"word": "earlier"})["data"]["version"]
        self.terminal(put).answer("code: ", code(key, 1)).end()
        self.assertEqual((self.stored("out"), self.shell(get)), (str(version + 1), "two"))

        for line, printed in (
            ("$keyward grant create secret/prod", "gr_"),
            ("$keyward run -env 'WORD=secret/prod#word' -- sh -c 'echo is $WORD'", "is two"),
        ):
            self.shell(f"$keyward login -no-print {earlier.pop()}")
            screen = self.terminal(line).answer("code: ", recovery.pop()).end()
            self.assertRegex(screen, f"recovery codes left: {len(recovery)}[\\s\\S]*{printed}")

        self.shell(f"$keyward {self.login} -mfa={recovery.pop()}")
        self.assertEqual(self.shell(get), "two")

    def test_a_batch_token_is_replaced(self):
        self.node.write(f"{self.at}/users/ann", token_type="batch")
        earlier = self.password_token()
        self.node.write(f"{self.at}/users/ann", token_type="service")
        key, recovery = self.enrol()
        self.shell(f"$keyward login -no-print {earlier}")
        batch, get = self.stored(), "$keyward kv get -field=word secret/prod"
        self.assertRegex(self.terminal(get, KEYWARD_TOKEN=batch).answer("code: ", code(key, 1)).end(), "command only\ntwo")
        self.assertTrue(self.reads(self.shell(f"$keyward mfa verify -field=token {recovery[0]}", KEYWARD_TOKEN=batch), "prod"))
        self.assertEqual(self.stored(), batch)
        self.terminal(get).answer("code: ", recovery[1]).end()
        self.assertEqual(self.shell(get), "two")

    def test_a_person_manages_her_factor(self):
        status = lambda: json.loads(self.shell("$keyward mfa status -format=json"))
        earlier = self.password_token()
        self.shell(f"$keyward {self.login}")
        terminal = self.terminal("$keyward mfa enroll -method=app > $HOME/codes")
        key = terminal.expect(r"URL: (otpauth://\S+)\n")[1]
        terminal.answer("from the app: ", code(key)).end()
        old = self.stored("codes").split()
        self.assertEqual((status()["factors"][0]["method_name"], status()["recovery_codes_left"]), ("app", len(old)))

        self.shell(f"$keyward login -no-print {earlier}")
        self.assertIn("keyward mfa verify", self.shell("$keyward mfa remove", 2))
        self.assertIn("nothing was given", self.shell("$keyward mfa verify", 1))
        grouped = code(key, 1)
        self.shell(f"$keyward mfa verify {grouped[:3]} {grouped[3:]}")
        new = self.shell("$keyward mfa recovery-codes").split()
        self.assertIn("the code is wrong", self.shell(f"$keyward mfa verify {old[0]}", 2))
        self.shell(f"printf '\\357\\273\\277{new[0]} \\r\\n' | $keyward mfa verify")
        self.shell("$keyward mfa remove")
        self.assertEqual(status()["factors"], [])

    def test_a_ticket_comes_from_the_flag_or_the_variable(self):
        self.shell(f"$keyward {self.login}")
        get = "$keyward kv get -field=word secret/ticketed"
        self.assertIn("-ticket=", self.shell(get, 2))
        self.assertEqual(self.shell(f"{get} -ticket=INC-1842"), "three")
        self.assertEqual(self.shell(get, KEYWARD_TICKET="https://tracker.example.com/INC-1842\r\n"), "three")
        self.assertIn("Keyward-Ticket: INC-1842", self.shell(f"{get} -ticket=INC-1842 -output-curl-string"))

    def test_the_agent_takes_no_incomplete_login(self):
        sink = self.home / "sink"
        settings = {"password_file_path": file("pw")}
        method = {"type": "userpass", "mount_path": self.at, "exit_on_err": True, "config": settings}
        config = self.home / "agent.json"
        sinks = [{"type": "file", "config": {"path": str(sink)}}]
        # Only Ann has a factor.
        self.generate()
        for user in ("ann", "bob"):
            self.node.write(f"{self.at}/users/{user}", password="pw")
            settings["username"] = user
            config.write_text(json.dumps({"auto_auth": {"method": [method], "sinks": sinks}}))
            self.assertIn("needs a second factor", self.shell(f"$keyward agent -exit-after-auth -config={config}", 1))
            self.assertFalse(sink.exists())
