"""Real servers on loopback that rows call. Each stops with its node, and its own time does not count."""

import functools
import getpass
import json
import os
import shutil
import signal
import socket
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from compare import ROOT, Failure, cache_folder, free_port
from rows import labels, tool
from servers import Node, wait_until

PASSWORD = "a-made-up-password"


def installed(name: str) -> str:
    program = shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin")
    if not program:
        raise Failure(f"{name} is not installed")
    return program


def start(node: Node, command: list[Any], port: int, stop: int = signal.SIGKILL, **options: Any) -> None:
    server = node.stack.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL, **options))
    node.stack.callback(server.send_signal, stop)
    wait_until(lambda: socket.create_connection(("127.0.0.1", port)).close())


@functools.cache
def certificate(node: Node) -> tuple[Path, Path, Path]:
    """Returns the files of an authority, of its certificate for 127.0.0.1, and of that certificate's key."""
    authority, authority_key, issued, key = (node.home / node.name() for _ in range(4))
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    tool(node, f"{new} -subj /CN=authority -keyout {authority_key} -out {authority}")
    extensions = "-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
    tool(
        node, f"{new} -subj /CN=server -CA {authority} -CAkey {authority_key} {extensions} -keyout {key} -out {issued}"
    )
    return authority, issued, key


@functools.cache
def postgres(node: Node) -> int:
    """Returns the port of a server with the account `admin`, which offers TLS."""
    debian = max(Path("/usr/lib/postgresql").glob("*/bin/postgres"), default=None)
    program = os.environ.get("KEYWARD_POSTGRES_17") or shutil.which("postgres") or debian
    if not program:
        raise Failure("PostgreSQL is not installed")

    # PostgreSQL refuses to run as root, and another user may be unable to reach the cache.
    home = Path(node.stack.enter_context(tempfile.TemporaryDirectory(prefix="postgres-")))
    user = "nobody" if os.getuid() == 0 else None
    (home / "password").write_text(PASSWORD)
    _, issued, key = (Path(shutil.copy(file, home)) for file in certificate(node))
    if user:
        for path in home, key:
            shutil.chown(path, user)
        program = debian or program
    initialize = [Path(program).with_name("initdb"), *"-D data -U admin -A scram-sha-256 --pwfile=password -N".split()]
    subprocess.run(initialize, cwd=home, user=user, check=True, capture_output=True)

    port = free_port()
    options = f"-D data -F -h 127.0.0.1 -p {port} -k {home} --ssl=on --ssl-cert-file={issued} --ssl-key-file={key}"
    start(node, [program, *options.split()], port, signal.SIGQUIT, cwd=home, user=user)
    wait_until(node.program([str(Path(program).with_name("pg_isready")), "-h", "127.0.0.1", "-p", str(port)], ""))
    return port


def slapd(node: Node, groups: int) -> int:
    """Returns the port of a directory in which Ann is a member of each group, and which offers StartTLS."""
    program = installed("slapd")
    data = node.home / node.name()
    data.mkdir()
    _, issued, key = certificate(node)
    schemas = "include /etc/ldap/schema/core.schema\nmodulepath /usr/lib/ldap\nmoduleload back_mdb\n"
    general = f"TLSCertificateFile {issued}\nTLSCertificateKeyFile {key}\nsizelimit unlimited\n"
    settings = node.file(f"{schemas}{general}database mdb\nsuffix o=shop\ndirectory {data}\n")
    entries = ["dn: o=shop\nobjectClass: organization\no: shop\n"]
    entries += [f"dn: cn=ann,o=shop\nobjectClass: person\ncn: ann\nsn: Example\nuserPassword: {PASSWORD}\n"]
    for name in labels(groups):
        entries += [f"dn: cn={name},o=shop\nobjectClass: groupOfNames\ncn: {name}\nmember: cn=ann,o=shop\n"]
    tool(node, f"{program} -T add -q -f {settings} -l {node.file('\n'.join(entries))}")

    port = free_port()
    start(node, [program, "-d", "0", "-f", settings, "-h", f"ldap://127.0.0.1:{port}"], port)
    return port


@functools.cache
def sshd(node: Node) -> tuple[int, str, str]:
    """Returns the port of a server for this user, the fingerprint of its key, and the private key that it admits."""
    host, user = (node.home / node.name() for _ in range(2))
    for key in host, user:
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    if os.getuid() == 0:
        # Privilege separation needs it, and only the system's service would create it.
        Path("/run/sshd").mkdir(exist_ok=True)

    port = free_port()
    settings = node.file(
        f"ListenAddress 127.0.0.1:{port}\nHostKey {host}\nAuthorizedKeysFile {user}.pub\n"
        f"AllowUsers {getpass.getuser()}\nAuthenticationMethods publickey\nStrictModes no\nUsePAM no\nPidFile none\n"
    )
    start(node, [installed("sshd"), "-D", "-e", "-f", settings], port)
    return port, tool(node, f"ssh-keygen -l -f {host}.pub").decode().split()[1], user.read_text()


@functools.cache
def moto(node: Node) -> dict[str, Any]:
    """Returns the `port` of the tests' stand-in for AWS, and the `id` and `secret` of its access key."""
    python = cache_folder() / "programs/moto/bin/python"
    if not python.exists():
        raise Failure("moto is not installed: run .ci/install")

    # It ends when its input closes.
    pipe = subprocess.PIPE
    command = [python, ROOT / "tests/moto/server.py"]
    server = node.stack.enter_context(subprocess.Popen(command, env={}, stdin=pipe, stdout=pipe))
    assert server.stdout
    return dict(json.loads(server.stdout.readline()))
