"""usage: windows.py SERVER…

Tests the client for Windows, there or under Wine. `keyward.exe` and `probe.exe` of probe.c are on Windows's PATH.
SERVER is the command that runs the full program. tests/systems/run prepares Wine.
"""

import json
import os
import re
import select
import socket
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path
from urllib.parse import urlsplit

IS_WINE = os.name != "nt"
WINE = ["wine"] if IS_WINE else []
SERVER = [*sys.argv[1:], "server"]
DEVELOPMENT = ["--dev", "--dev-root-token-id=root", "--dev-listen-address=127.0.0.1:0"]
PASSWORD = "a long walk by the river"
# Everyone, the users of the machine, all who have logged in, and those at the desktop.
STRANGERS = re.compile(r";(WD|BU|AU|IU)\)")


def windows_path(path):
    return "Z:" + str(path).replace("/", "\\") if IS_WINE else str(path)


def local_path(path):
    if not IS_WINE:
        return Path(path)
    drive, rest = path.removeprefix("\\\\?\\").split(":", 1)
    return Path(os.environ["WINEPREFIX"], "dosdevices", f"{drive.lower()}:", rest.replace("\\", "/").lstrip("/"))


def without_settings(variables):
    prefixes = ("KEYWARD_", "BAO_", "VAULT_", "GITHUB_", "VISUAL")
    return {name: value for name, value in variables.items() if not name.startswith(prefixes)}


def listens(address):
    with socket.socket() as connection:
        return connection.connect_ex(("127.0.0.1", urlsplit(address).port)) == 0


def end(process):
    process.kill()
    process.wait()


class Client(unittest.TestCase):
    """Each test has a server, a user's folders, and a project whose variable A is `1`."""

    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory(ignore_cleanup_errors=True)))
        self.profile = self.root / "Zoë Smith"
        self.own = self.profile / "Local/keyward"
        self.project = self.root / "my project"
        for folder in (self.own.parent, self.project):
            folder.mkdir(parents=True)

        self.server = self.serve(*DEVELOPMENT)
        self.address = next(line.split()[1] for line in self.server.stdout if line.startswith("Address:"))
        # WSL forwards the port to Windows only after a while.
        self.wait_for(lambda: listens(self.address))

        self.env = without_settings(os.environ)
        self.env |= {"USERPROFILE": windows_path(self.profile), "LOCALAPPDATA": windows_path(self.own.parent)}
        self.env |= {"KEYWARD_ADDR": self.address, "KEYWARD_TOKEN": "root"}
        self.keyward("set -secret=secret/dev/app A=1")
        self.keyward("setup secret/{env}/app")

    def serve(self, *flags):
        options = {
            "env": os.environ | {"HOME": str(self.root)},
            "stdout": subprocess.PIPE,
            "stderr": subprocess.DEVNULL,
        }
        server = self.enterContext(subprocess.Popen([*SERVER, *flags], text=True, **options))
        self.addCleanup(end, server)
        return server

    def call(self, *words, stdin="", code=0):
        """Returns the output of a Windows program, or its errors if it is meant to fail."""
        options = {"cwd": self.project, "env": self.env, "capture_output": True, "timeout": 90}
        done = subprocess.run([*WINE, *words], input=stdin.encode(), check=False, **options)
        self.assertEqual(done.returncode, code, done)
        return (done.stderr if code else done.stdout).decode()

    def keyward(self, line, *more, **options):
        return self.call("keyward", *line.split(), *more, **options)

    def start(self, line):
        streams = dict.fromkeys(["stdin", "stdout"], subprocess.DEVNULL)
        process = subprocess.Popen([*WINE, "keyward", *line.split()], cwd=self.project, env=self.env, **streams)
        self.addCleanup(end, process)
        return process

    def store(self, values):
        (self.project / "values.json").write_text(json.dumps(values))
        self.keyward("set @values.json")

    def stored(self):
        return json.loads(self.keyward("print env -format=json"))

    def lines(self, name):
        """The lines that the probe has noted in a file."""
        path = self.project / name
        return path.read_text().splitlines() if path.exists() else []

    def wait_for(self, condition):
        deadline = time.monotonic() + 30
        while not condition():
            self.assertLess(time.monotonic(), deadline, "the condition did not come about")
            time.sleep(0.1)

    def wait_for_the_end_of(self, ids):
        self.assertTrue(ids)
        self.wait_for(lambda: all(self.call("probe", "runs", each) == "no\n" for each in ids))

    def assert_private(self, access):
        self.assertIn("(A;", access)
        self.assertNotRegex(access, STRANGERS)

    def assert_all_private(self, folder):
        files = [path for path in folder.rglob("*") if path.is_file()]
        self.assertTrue(files)
        for path in files:
            self.assert_private(self.call("probe", "access", windows_path(path)))

    def log_in_as_ann(self, *options):
        link = re.search(r"http\S+#[^\s'\"`]+", self.keyward("people add ann -group=developers"))[0]
        self.keyward("access allow developers write secret/dev/", *options)
        self.env = without_settings(self.env)
        self.keyward("login", link, stdin=PASSWORD + "\r\n")

    def test_a_login_is_private_and_among_the_local_application_data(self):
        self.log_in_as_ann()
        self.assertEqual(self.keyward("get A").strip(), "1")
        self.assertEqual((self.own / ".keyward-token").read_text(), self.keyward("print token").strip())
        self.assertEqual([path.name for path in self.profile.iterdir()], ["Local"])
        self.assert_all_private(self.own)

        self.keyward("logout")
        self.assertFalse((self.own / ".keyward-token").exists())
        self.keyward("login -method=userpass username=ann password=-", f"-address={self.address}", stdin=PASSWORD)
        self.assertEqual(self.keyward("get A").strip(), "1")

    @unittest.skipUnless(IS_WINE, "the server in WSL has other paths")
    def test_a_link_makes_the_servers_own_authority_trusted(self):
        server = self.serve(f"--data={self.root}/data", "--listen=127.0.0.1:0")
        self.env["KEYWARD_ADDR"] = server.stdout.readline().split()[-1]
        self.assertIn("certificate", self.keyward("get A", code=2))

        self.env["KEYWARD_CACERT"] = windows_path(self.root / "data/tls/ca.pem")
        self.env["KEYWARD_TOKEN"] = json.loads(self.keyward("operator init -format=json"))["root_token"]
        self.keyward("secrets enable -path=secret kv-v2")
        self.keyward("set -secret=secret/dev/app A=-", stdin="2\r\n")
        (self.project / "keyward.env").unlink()
        self.keyward("setup secret/{env}/app")
        self.log_in_as_ann()
        self.assertEqual(self.keyward("run -- probe variables A"), "2\n")

    def test_vaults_token_file_and_variables_count_in_any_case(self):
        del self.env["KEYWARD_TOKEN"]
        self.env["Vault_Addr"] = self.env.pop("KEYWARD_ADDR")
        (self.profile / ".vault-token").write_text("root\r\n", "utf-16")
        self.assertEqual(self.keyward("kv get -field=A secret/dev/app").strip(), "1")

    def test_files_that_powershell_has_written_are_read(self):
        (self.project / ".env").write_text("B=grün\r\nC=3\r\n", "utf-16", newline="")
        self.keyward("set @.env")
        self.keyward("unset C")
        self.assertEqual(self.stored(), {"A": "1", "B": "grün"})

    def test_the_project_is_found_from_a_folder_below(self):
        self.project /= "src"
        self.project.mkdir()
        self.assertEqual(self.keyward("run -- probe variables A"), "1\n")

    def test_a_team_is_exported_and_applied(self):
        self.keyward("people add ann -group=developers")
        self.keyward("access allow developers read secret/dev/")
        (self.project / "team.toml").write_text(self.keyward("team export"), "utf-16")
        self.keyward("access remove developers read secret/dev/")
        self.keyward("team apply team.toml")
        self.assertIn("secret/dev/", self.keyward("access show ann"))

    def test_exported_values_are_private(self):
        self.keyward("kv export secret/dev dev.json")
        self.assert_private(self.call("probe", "access", "dev.json"))

        # Wine adds the folder's entries to a changed ACL, even to one that forbids it.
        self.project.chmod(0o700)
        self.call("cmd", "/c", "keyward print env -for=compose > .env")
        self.assertEqual(self.lines(".env"), ["A='1'"])
        self.assert_private(self.call("probe", "access", ".env"))

    def test_the_editor_gets_a_private_file_that_is_removed(self):
        self.env["EDITOR"] = 'probe edit "B=two words"'
        self.assert_private(self.keyward("edit -yes"))
        self.assertEqual(self.stored(), {"A": "1", "B": "two words"})
        self.assertFalse(local_path(self.lines("edited")[0]).parent.exists())

    def test_the_editors_file_is_removed_if_the_command_is_killed(self):
        self.env["EDITOR"] = "probe hang"
        command = self.start("edit -yes")
        self.wait_for(lambda: self.lines("pids"))
        file = local_path(self.lines("edited")[0])
        self.assertTrue(file.exists())
        end(command)
        self.wait_for(lambda: not file.parent.exists())

    @unittest.skipUnless(IS_WINE, "Python has no pseudoterminals on Windows")
    def test_a_typed_value_is_not_shown(self):
        keyboard, terminal = os.openpty()
        self.addCleanup(os.close, keyboard)
        self.addCleanup(os.close, terminal)
        streams = dict.fromkeys(["stdin", "stdout", "stderr"], terminal)
        command = subprocess.Popen(
            ["setsid", "-wc", *WINE, "keyward", "set", "B=-"], cwd=self.project, env=self.env, **streams
        )
        self.addCleanup(end, command)
        screen = bytearray()

        def shows(text):
            while select.select([keyboard], [], [], 0)[0]:
                screen.extend(os.read(keyboard, 4096))
            # Wine's console puts escape sequences between the characters of a word.
            return text in re.sub(rb"\x1b\[[0-9;?]*[A-Za-z]", b"", screen)

        self.wait_for(lambda: shows(b"B:"))
        os.write(keyboard, b"hunter2\r")
        self.assertEqual(command.wait(30), 0, screen)
        self.assertFalse(shows(b"hunter2"), screen)
        self.assertEqual(self.stored()["B"], "hunter2")

    def test_powershell_reads_the_printed_variables(self):
        values = {"B": 'it\'s $(exit 9) `n "x" \\', "C": "1\r\n2\n", "D": "’; exit 9; ‘ü🔑", "E": "%A% & ^"}
        self.store(values)
        printed = self.keyward("print env")
        self.assertTrue(printed.isascii())
        (self.project / "printed").write_text(printed)

        script = "Get-Content printed | Invoke-Expression; $env:B, $env:C, $env:D, $env:E | ConvertTo-Json"
        shell = [os.environ.get("KEYWARD_POWERSHELL", "pwsh"), "-NoProfile", "-Command"]
        quiet = {"POWERSHELL_TELEMETRY_OPTOUT": "1", "POWERSHELL_UPDATECHECK": "Off", "HOME": str(self.profile)}
        read = subprocess.check_output(
            [*shell, script + " -EscapeHandling EscapeNonAscii"], cwd=self.project, env=self.env | quiet, timeout=90
        )
        self.assertEqual(json.loads(read), list(values.values()))

    def test_a_machine_gets_lines_for_powershell(self):
        self.assertIn("\n$env:KEYWARD_AUTO_LOGIN = 'true'\n", self.keyward("machine add web"))
        self.assertIn("\nexport KEYWARD_ADDR=", self.keyward("machine lines web -for=shell"))

    def test_arguments_and_values_arrive_intact(self):
        words = ["", "two words", 'a"b', "end\\", "a b\\", "%A%", "^&|<>", "*", "grün🔑"]
        self.assertEqual(self.keyward("run -- probe arguments", *words).split("\n")[:-1], words)
        self.store({"B": 'grün🔑 "%A%"\nline'})
        self.assertEqual(self.keyward("run -- probe variables B KEYWARD_TOKEN"), 'grün🔑 "%A%"\nline\n(unset)\n')

    def test_a_batch_file_is_found_as_the_shell_finds_it(self):
        # Node.js installs a script for Git Bash beside the batch file.
        programs = self.profile / "node js"
        programs.mkdir()
        (programs / "npm").write_text("#!/bin/sh\n")
        (programs / "npm.cmd").write_text("@probe variables A\r\n@probe arguments %*\r\n", newline="")
        (programs / "fails.cmd").write_text("@exit /b 7\r\n", newline="")
        if IS_WINE:
            self.env["WINEPATH"] = windows_path(programs)
        else:
            self.env["PATH"] += f";{programs}"

        words = ["start", "two words", "a&b", "a^b", "end\\", "grün"]
        self.assertEqual(self.keyward("run -- npm", *words).split("\n")[:-1], ["1", *words])
        self.keyward("run -- fails", code=7)
        self.keyward("run -- npm", "two\nlines", code=126)
        self.assertIn("absent", self.keyward("run -- absent", code=127))
        self.assertIn("cmd /c", self.keyward("run --", "npm ci && npm start", code=127))

    def test_the_exit_code_is_the_programs(self):
        self.keyward("run -- probe exit 42", code=42)
        # A process on Linux can report only eight bits.
        script = "".join(
            f"@keyward run -- probe exit {code}\r\n@echo %errorlevel%\r\n" for code in ("256", "0xC0000005")
        )
        (self.project / "codes.cmd").write_text(script + "@exit 0\r\n", newline="")
        self.assertEqual(self.call("cmd", "/c", ".\\codes.cmd").split(), ["256", "-1073741819"])

    def test_ctrl_c_reaches_the_program_once(self):
        self.call("probe", "interrupt", "keyward run -- probe count-interrupts", code=41)

    def test_no_child_outlives_the_program(self):
        self.keyward("run -- probe parent")
        self.wait_for_the_end_of(self.lines("pids"))

    def test_no_child_outlives_a_killed_command(self):
        command = self.start("run -- probe parent stays")
        self.wait_for(lambda: len(self.lines("pids")) == 2)
        self.assertEqual(self.call("probe", "runs", self.lines("pids")[0]), "yes\n")
        end(command)
        self.wait_for_the_end_of(self.lines("pids"))

    def test_names_are_compared_in_any_case(self):
        self.env["a"] = "inherited"
        self.assertEqual(self.keyward("run -- probe variables a"), "1\n")

        inherited = self.call("probe", "variables", "Path", "ComSpec")
        run = "run -env=*=secret/dev/other?names=exact -- probe variables Path ComSpec token"
        self.keyward("kv put secret/dev/other Path=x ComSpec=x token=1")
        self.assertEqual(self.keyward(run), inherited + "1\n")
        self.keyward("kv patch -force secret/dev/other TOKEN=2")
        self.assertIn("as another key does", self.keyward(run, code=1))

    def test_a_file_with_a_value_is_private_and_removed(self):
        path, access, content = self.keyward("run -env=F=file:secret/dev/app#A -- probe file F").split("\n")
        self.assertEqual(content, "1")
        self.assert_private(access)
        self.wait_for(lambda: not local_path(path).exists())

    def test_a_file_with_a_value_is_removed_if_the_command_is_killed(self):
        command = self.start("run -env=F=file:secret/dev/app#A -- probe stay F")
        self.wait_for(lambda: self.lines("pids"))
        file = local_path(self.lines("values")[0])
        self.assertEqual(file.read_text(), "1")
        end(command)
        self.wait_for(lambda: not file.parent.exists())

    def test_watch_restarts_the_program(self):
        self.start("run -watch -- probe stay A")
        self.wait_for(lambda: self.lines("pids"))
        self.keyward("set A=2")
        self.wait_for(lambda: self.lines("values") == ["1", "2"])
        self.wait_for_the_end_of(self.lines("pids")[:1])

    def test_the_offline_copy_starts_a_program(self):
        self.store({"B": "a-value-to-look-for"})
        self.log_in_as_ann("-offline=7d")
        self.keyward("run -- probe exit 0")
        copies = self.own / ".keyward-offline"
        self.assert_all_private(copies)
        self.assertFalse(any(b"look-for" in path.read_bytes() for path in copies.rglob("*") if path.is_file()))

        end(self.server)
        self.wait_for(lambda: not listens(self.address))
        self.assertEqual(self.keyward("run -- probe variables B"), "a-value-to-look-for\n")

    def test_refusals_give_their_reason(self):
        (self.project / "agent.hcl").write_text("")
        for line, code, reason in [
            ("run -use=T=secret/dev/app#A -- probe exit 0", 1, "Windows"),
            ("run -watch -signal=HUP -env=F=file:secret/dev/app#A -- probe exit 0", 1, "Windows"),
            ("agent -config=agent.hcl", 1, "Windows"),
            ("server --dev", 1, "full program"),
        ]:
            with self.subTest(line):
                self.assertIn(reason, self.keyward(line, code=code))


if len(sys.argv) < 2:
    sys.exit(__doc__)
unittest.main(argv=[sys.argv[0], "-v", "-k", os.environ.get("KEYWARD_ONLY") or "test"])
