"""An administrator undoes a mistake from the backups, and practises the loss of all nodes beside production."""

import time

from fixture import guides
from fixture.clock import eventually
from fixture.cluster import Node

SPARE_PORT = 18294


def await_backup(person):
    eventually(lambda: person.run("keyward status").shows("Not Backed Up +nothing").shows("Restorable +yes"))


def a_removed_secret_comes_back(team):
    yield 266
    olga = team.at_work("olga")
    path = team.store("prod", "ledger")
    values = team.secrets.pop(path)
    moment_s = team.clock.now() + 1

    def has_passed():
        assert team.clock.now() >= moment_s

    eventually(has_passed)
    olga.run(f"keyward kv delete {path}")
    olga.run(f"keyward kv metadata delete {path}")
    await_backup(olga)

    until = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(moment_s))
    olga.run(f"keyward operator restore -path={path} -until={until} {team.cluster.backups}")
    assert olga.read(path, "DATABASE_URL") == values["DATABASE_URL"]


def a_copy_is_restored_and_stays_paused_beside_production(team):
    yield 266
    olga = team.at_work("olga")
    # A backup has only the secrets that Keyward stores itself.
    path = team.store("staging", "receipts")
    login = {"KEYWARD_TOKEN": olga.script("keyward print token").succeeded().text.strip()}
    if team.is_strict:
        login["KEYWARD_DPOP_KEY"] = f"{olga.home}/.keyward-logins/dpop.key"
    await_backup(olga)

    host = team.cluster.first.address.partition(":")[0]
    spare = Node(team.folder, "spare", f"{host}:{SPARE_PORT}")
    spare.save("seal.key", (olga.home / "key").read_text())
    restore, resume = guides.commands("operate/backup.md", "Restore")

    spare.start()
    try:
        eventually(lambda: spare.status().shows("keyward operator restore"))
        spare.script(restore.replace("/var/backups/keyward", str(team.cluster.backups))).succeeded()

        value = spare.script(f"keyward kv get -field=SESSION_SECRET {path}", **login)
        value.shows(team.secrets[path]["SESSION_SECRET"])
        spare.script(resume, **login).refused("is still running")
    finally:
        spare.kill()


CHAPTERS = [a_removed_secret_comes_back, a_copy_is_restored_and_stays_paused_beside_production]
