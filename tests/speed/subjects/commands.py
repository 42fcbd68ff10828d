"""The command line, `run` and the agent. Each time is that of the program and the server together."""

import functools
import socket
from http.client import HTTPConnection

from compare import Failure, free_port
from rows import (
    Job,
    Jobs,
    edited_secret,
    encoded,
    folder,
    own_row,
    policies,
    repeat,
    row,
    secret,
    token,
    transit_key,
    variables,
)
from servers import Node, wait_until

KEY = "SERVICE0_PASSWORD"
PASSWORD = "made-up-password"
VARIABLES = ("variables", 10, 100, 1000)

daily = functools.partial(row, is_daily=True)
own_daily = functools.partial(own_row, is_daily=True)


@daily("command: status", "request", 1)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.command("status", "Sealed"))


@daily("command: login with a token", "policies", 4, 40)
def _(node: Node, size: int) -> Jobs:
    given = token(node, policies(node, size))
    return repeat(node.command("login -no-store -", given["accessor"], text=given["client_token"], token=""))


@row("command: login with a password", "policies", 4, 40, is_exempt=True)
def _(node: Node, size: int) -> Jobs:
    mount = node.auth_mount("userpass")
    node.post(f"{mount}/users/ann", {"password": PASSWORD, "token_policies": policies(node, size)})()
    method = f"-method=userpass -path={mount.removeprefix('auth/')}"
    return repeat(node.command(f"login -no-store {method} username=ann password={PASSWORD}", "accessor", token=""))


@daily("command: kv get", *VARIABLES)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.command(f"kv get secret/{secret(node, variables(size))}", KEY))


@daily("command: kv put", *VARIABLES)
def _(node: Node, size: int) -> Jobs:
    path = secret(node, variables(size))
    return lambda: node.command(f"kv put secret/{path} {assignments(size, ' ')}", "version")


@daily("command: kv patch", *VARIABLES)
def _(node: Node, size: int) -> Jobs:
    path = secret(node, variables(size))
    return lambda: node.command(f"kv patch secret/{path} {assignments(1, ' ')}", "version")


@daily("command: kv list", "secrets", 200, 2000)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.command(f"kv list secret/{folder(node, size)}", f"app{size - 1}"))


@row("command: write", "bytes to encrypt", 3000, 30_000)
def _(node: Node, size: int) -> Jobs:
    mount, name = transit_key(node, "aes256-gcm96")
    return repeat(node.command(f"write {mount}/encrypt/{name} plaintext=-", "vault:v1:", text=encoded(size)))


def assignments(count: int, separator: str) -> str:
    return separator.join(f"{name}={value}" for name, value in variables(count).items())


def declare_reading(name: str, arguments: str) -> None:
    @own_daily(f"command: {name}", *VARIABLES)
    def _(node: Node, size: int) -> Jobs:
        return repeat(node.command(arguments.format(f"secret/{edited_secret(node, size)}"), KEY))


declare_reading("get the names", "get -secret={}")
declare_reading("get the values", "get -secret={} -format=env")
declare_reading("history", "history -secret={}")


@own_daily("command: get one variable", *VARIABLES)
def _(node: Node, size: int) -> Jobs:
    data = variables(size)
    return repeat(node.command(f"get -secret=secret/{secret(node, data)} {KEY}", data[KEY]))


@own_daily("command: set one variable", *VARIABLES)
def _(node: Node, size: int) -> Jobs:
    path = edited_secret(node, size)
    return lambda: node.command(f"set -secret=secret/{path} {assignments(1, ' ')}", f"changed {KEY}")


@own_daily("command: set @FILE", *VARIABLES)
def _(node: Node, size: int) -> Jobs:
    path = edited_secret(node, size)
    return lambda: node.command(
        f"set -secret=secret/{path} -replace @{node.file(assignments(size, '\n'), '.env')}", "changed"
    )


@own_daily("command: undo", *VARIABLES, jobs_max=5)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.command(f"undo -secret=secret/{edited_secret(node, size)}", KEY))


@own_daily("command: copy", *VARIABLES)
def _(node: Node, size: int) -> Jobs:
    path = edited_secret(node, size)
    return lambda: node.command(f"copy secret/{path} secret/staging/{node.name()}", "added")


@own_daily("command: diff", *VARIABLES)
def _(node: Node, size: int) -> Jobs:
    one, other = (secret(node, variables(size)) for _ in range(2))
    return repeat(node.command(f"diff secret/{one} secret/{other}", KEY, status=3))


@own_row("command: kv export", "secrets", 200, 2000)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.command(f"kv export secret/{folder(node, size)}/", f"app{size - 1}"))


@own_daily("run: one secret", *VARIABLES)
def _(node: Node, size: int) -> Jobs:
    data = variables(size)
    return repeat(node.command(f"run -env *=secret/{secret(node, data)} -- printenv {KEY}", data[KEY]))


@own_daily("run: a mapping for each variable", *VARIABLES)
def _(node: Node, size: int) -> Jobs:
    data = variables(size)
    path = secret(node, data)
    mappings = node.file("".join(f"{name}=secret/{path}#{name}\n" for name in data))
    return repeat(node.command(f"run -env-file={mappings} -- printenv {KEY}", data[KEY]))


@own_daily("run: many secrets", "secrets", 7, 70)
def _(node: Node, size: int) -> Jobs:
    mappings = node.file("".join(f"APP{number}_*=secret/{folder(node, 200)}/app{number}\n" for number in range(size)))
    return repeat(node.command(f"run -env-file={mappings} -- env", f"APP{size - 1}_{KEY}="))


def agent_settings(node: Node) -> str:
    file = node.file(token(node, policies(node, 4))["client_token"])
    return f'auto_auth {{\n method "token_file" {{\n config = {{\n token_file_path = "{file}"\n }}\n }}\n}}\n'


@row("agent: render a template and exit", "secrets", 7, 70)
def _(node: Node, size: int) -> Jobs:
    line = '{{ with secret "secret/data/%s/app%d" }}{{ .Data.data | toJSON }}{{ end }}\n'
    template = node.file("".join(line % (folder(node, max(size, 200)), number) for number in range(size)))

    def start() -> Job:
        output = node.home / node.name()
        block = f'exit_after_auth = true\ntemplate {{\n source = "{template}"\n destination = "{output}"\n}}\n'
        agent = node.command(f"agent -config={node.file(agent_settings(node) + block, '.hcl')}", "")

        def render() -> None:
            agent()
            if output.read_text().count(KEY) != size:
                raise Failure("the agent has not rendered all secrets")

        return render

    return start


def declare_proxy(name: str, cache: str) -> None:
    @row(f"agent: read through the proxy, {name}", "variables", 7, 70)
    def _(node: Node, size: int) -> Jobs:
        port = free_port()
        listener = f'listener "tcp" {{\n address = "127.0.0.1:{port}"\n tls_disable = true\n}}\n'
        settings = f"{agent_settings(node)}{listener}api_proxy {{\n use_auto_auth_token = true\n}}\n{cache}"
        node.start_client([str(node.binary), "agent", "-log-level=warn", f"-config={node.file(settings, '.hcl')}"])
        wait_until(lambda: socket.create_connection(("127.0.0.1", port)).close())

        connection = HTTPConnection("127.0.0.1", port)
        node.connections.append(connection)
        read = node.get(f"secret/data/{secret(node, variables(size))}", KEY, token="", connection=connection)
        wait_until(read)
        return repeat(read)


declare_proxy("no cache", "")
declare_proxy("with a cache for outages", "cache {}\n")
