"""Fills a node with a company. Each team has ten people and twenty applications."""

import dataclasses
import json
import secrets

from node import Call, Node

PEOPLE_PER_TEAM = 10
APPLICATIONS_PER_TEAM = 20
TOKENS_PER_APPLICATION = 50
VERSIONS = 3
SERVICES = {
    "prod": ["api", "jobs", "mail", "site"],
    "staging": ["api", "jobs", "site"],
    "dev": ["api", "jobs", "site"],
}
ADMINISTRATOR = "olga"
DEVELOPER = "ann"


@dataclasses.dataclass
class Company:
    """The credentials that measurements need."""

    root_token: str
    administrator_password: str
    # The role id and the secret id of each machine.
    logins: list[dict[str, str]]
    # Every token, with a secret that it may read.
    readers: dict[str, str]


def populate(node: Node, people: int) -> Company:
    root = node.run("", "operator init -field=root_token")
    teams = [f"team{number}" for number in range(people // PEOPLE_PER_TEAM)]
    applications = {f"{team}-app{number}": team for team in teams for number in range(APPLICATIONS_PER_TEAM)}

    add_secrets(node, root, applications)
    password = add_people(node, root, teams)
    logins = add_machines(node, root, list(applications))
    add_entries(node, root, teams, applications)

    readers = {}
    for turn in range(TOKENS_PER_APPLICATION):
        service = SERVICES["prod"][turn % len(SERVICES["prod"])]
        bodies = node.send_all([Call("", "auth/approle/login", login) for login in logins])
        for (name, team), body in zip(applications.items(), bodies):
            readers[json.loads(body)["auth"]["client_token"]] = f"prod/{team}/{name}/{service}"

    node.await_quiet()
    return Company(root, password, logins, readers)


def dotenv() -> dict[str, str]:
    """Thirty variables: half are settings that all files share, and half are credentials."""
    settings = {f"SERVICE{number}_HOST": f"s{number}.example.com" for number in range(15)}
    return settings | {f"SERVICE{number}_PASSWORD": secrets.token_hex(16) for number in range(15)}


def add_secrets(node: Node, root: str, applications: dict[str, str]) -> None:
    node.run(root, "secrets enable -path=secret kv-v2")
    node.send(Call(root, "secret/data/common", {"data": dotenv()}))

    files = {
        f"secret/data/{environment}/{team}/{name}/{service}": dotenv()
        for name, team in applications.items()
        for environment, services in SERVICES.items()
        for service in services
    }
    for _ in range(VERSIONS):
        for variables in files.values():
            variables["SERVICE0_PASSWORD"] = secrets.token_hex(16)
        node.send_all([Call(root, path, {"data": variables}) for path, variables in files.items()])


def add_people(node: Node, root: str, teams: list[str]) -> str:
    """Returns the administrator's password. The others have single sign-on."""
    node.run(root, "auth enable oidc")
    node.run(root, f"write auth/oidc/role/staff user_claim=email allowed_redirect_uris={node.address}/callback")

    names = [DEVELOPER, *(f"employee{number}" for number in range(2, len(teams) * PEOPLE_PER_TEAM))]
    calls = [
        Call(root, "sys/people", {"name": name, "sso": f"{name}@example.com", "groups": [team]})
        for name, team in zip(names, teams * PEOPLE_PER_TEAM)
    ]
    node.send_all(calls, clients=1)

    password = secrets.token_hex(16)
    added = node.send(Call(root, "sys/people", {"name": ADMINISTRATOR, "admin": True}))
    node.send(Call(added["data"]["invitation"], "sys/invitation", {"password": password}))
    return password


def add_machines(node: Node, root: str, names: list[str]) -> list[dict[str, str]]:
    calls = [Call(root, "sys/machines", {"name": name, "address": node.address}) for name in names]
    machines = [json.loads(body)["data"] for body in node.send_all(calls, clients=1)]

    # A kept company needs its tokens for longer than an hour.
    node.send_all([Call(root, f"auth/approle/role/{name}", {"token_ttl": "720h"}) for name in names])
    return [{"role_id": machine["role_id"], "secret_id": machine["secret_id"]} for machine in machines]


def add_entries(node: Node, root: str, teams: list[str], applications: dict[str, str]) -> None:
    def allow(who: str, level: str, path: str) -> Call:
        return Call(root, "sys/access/allow", {"who": who, "level": level, "path": f"secret/{path}"})

    calls = [allow(ADMINISTRATOR, "write", "")]
    for team in teams:
        calls += [allow(team, "write", f"dev/{team}/"), allow(team, "read", f"staging/{team}/")]
    for name, team in applications.items():
        calls += [allow(name, "read", f"prod/{team}/{name}/"), allow(name, "read", "common")]
    node.send_all(calls, clients=1)
