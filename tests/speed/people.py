"""People, their entries and their approvals, for the subjects that need a team."""

from servers import Node

PASSWORD = "a made-up password"


def person(node: Node, name: str, **settings: object) -> str:
    invitation = node.post("sys/people", {"name": name} | settings).data()["invitation"]
    node.post("sys/invitation", {"password": PASSWORD}, token=invitation)()
    return str(
        node.post(f"auth/userpass/login/{name}", {"password": PASSWORD}, token="").json()["auth"]["client_token"]
    )


def entry(who: str, level: str, path: str) -> dict[str, str]:
    return {"who": who, "level": level, "path": path}


def approve(node: Node, request: str, approver: str, state: str = "approved") -> None:
    """Looks at a request and approves it, which must put it into this state."""
    path = f"sys/approvals/{request}"
    shown = node.get(path, "sha256", token=approver).data()
    node.post(f"{path}/approve", {"sha256": shown["sha256"]}, state, token=approver)()
