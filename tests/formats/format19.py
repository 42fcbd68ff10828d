"""The objects that format 19 adds to those of format18.py."""

from features import FOLDER, Sample
from format17 import edit


def fill(s: Sample) -> None:
    team(s)
    offline(s)
    rolled_back_variable(s)


def team(s: Sample) -> None:
    """Only the marks on the entities make the plan enable one machine, and leave the other alone."""
    s.post("sys/machines", {"name": "sampled", "address": "unused"})
    s.post("identity/entity/name/unmanaged", {"metadata": {"kind": "machine"}})
    listed = s.get("sys/team")["data"]["file"]
    s.post("sys/team/apply", {"file": listed.replace("sampled = {}\n", "")})

    s.check("sys/team/plan", {"file": listed}, without="removed changed skipped revocations next_steps findings")


def offline(s: Sample) -> None:
    """An entry that permits offline copies, and the row of a holder. A copy would end, so it has only a start."""
    machine = s.post("sys/machines", {"name": "offline", "address": "http://127.0.0.1:8200"})["data"]
    s.post("sys/access/allow", {"who": "offline", "level": "read", "path": "secret/offline/", "offline": "7d"})
    credentials = {"role_id": machine["role_id"], "secret_id": machine["secret_id"]}
    token = s.post("auth/approle/login", credentials)["auth"]["client_token"]
    s.post("sys/offline", {"starts": {"count": 2, "last": "2027-01-02T03:04:05Z"}}, token)
    s.check("sys/access/entries?who=offline")
    s.check("sys/directory/access?name=offline", without="gaps")


def rolled_back_variable(s: Sample) -> None:
    """Only the stored cause tells the rollback of one variable from an edit."""
    for host in "ab":
        edit(s, "returned", HOST={"value": host})
    s.post("bulk", {"operations": [{"op": "rollback", "uri": FOLDER + "returned#HOST", "version": 1}]})
    s.check("bulk", {"operations": [{"op": "history", "uri": FOLDER + "returned"}]})
