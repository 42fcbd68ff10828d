"""Database accounts and their leases, with a real PostgreSQL, whose own time does not count."""

import functools

from counterparts import PASSWORD, postgres
from rows import Job, Jobs, repeat, row
from servers import Node, wait_until


@functools.cache
def database(node: Node) -> str:
    mount = node.mount("database")
    url = f"postgresql://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{postgres(node)}/postgres?sslmode=disable"
    settings = {"plugin_name": "postgresql-database-plugin", "connection_url": url, "allowed_roles": "*"}
    wait_until(node.post(f"{mount}/config/main", settings | {"username": "admin", "password": PASSWORD}))
    return mount


def role(node: Node, statements: int = 1) -> str:
    """Returns the path of a new role's credentials."""
    name = node.name()
    create = """CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}';"""
    more = [f'ALTER ROLE "{{{{name}}}}" CONNECTION LIMIT {number};' for number in range(1, statements)]
    settings = {"db_name": "main", "creation_statements": [create, *more], "default_ttl": "1h"}
    node.post(f"{database(node)}/roles/{name}", settings)()
    return f"{database(node)}/creds/{name}"


@functools.cache
def leases(node: Node, count: int) -> tuple[str, str]:
    """Returns the path of a role with this many leases, and the id of one."""
    path = role(node)
    return path, node.fill([node.get(path, "password")] * count)[0]["lease_id"]


@row("database: create an account", "statements", 2, 20, jobs_max=15)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.get(role(node, size), "password"))


@functools.cache
def static_role(node: Node) -> str:
    name = node.name()
    node.post(
        f"{database(node)}/roles/{name}", {"db_name": "main", "creation_statements": f"CREATE ROLE {name} LOGIN"}
    )()
    node.get(f"{database(node)}/creds/{name}", "password")()
    node.post(
        f"{database(node)}/static-roles/{name}s", {"db_name": "main", "username": name, "rotation_period": "24h"}
    )()
    return f"{name}s"


@row("database: read a static role's password", "role", 1)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.get(f"{database(node)}/static-creds/{static_role(node)}", "password"))


@row("database: rotate a static role", "role", 1, jobs_max=10)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.post(f"{database(node)}/rotate-role/{static_role(node)}", {}))


@row("lease: look up", "leases", 15, 150)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.post("sys/leases/lookup", {"lease_id": leases(node, size)[1]}, "expire_time"))


@row("lease: list", "leases", 15, 150)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.listing(f"sys/leases/lookup/{leases(node, size)[0]}", size))


@row("lease: renew", "leases", 15, 150, jobs_max=40)
def _(node: Node, size: int) -> Jobs:
    return repeat(node.post("sys/leases/renew", {"lease_id": leases(node, size)[1]}, "lease_duration"))


@row("lease: revoke", "leases", 15, 150, jobs_max=10)
def _(node: Node, size: int) -> Jobs:
    def revoke() -> Job:
        lease = node.get(leases(node, size)[0], "password").json()["lease_id"]
        return node.post("sys/leases/revoke", {"lease_id": lease, "sync": True})

    return revoke
