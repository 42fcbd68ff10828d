"""Secrets, the quorum, a region and the whole cluster are lost, and come back."""

import time
from datetime import UTC, datetime

from fixture.clock import eventually
from fixture.installation import ADDRESSES
from fixture.machines import Machine
from fixture.production import Production
from fixture.runbook import Runbook, replies


def moment(team: Production) -> str:
    """A time after all earlier writes and before all later ones."""
    team.await_backup(team.await_health())
    time.sleep(1.1)
    now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    time.sleep(1.1)
    return now


def recover(runbook: Runbook, node: Machine, lines: list[str]) -> None:
    for line in lines:
        if " recover " in line:
            runbook.enter(node, line, replies((r"Go on\?", "y")))
        else:
            runbook.run(node, line)


def end_the_pause(team: Production, runbook: Runbook, node: Machine) -> None:
    eventually(lambda: team.admin("keyward kv get secret/kept", node))
    runbook.run(node, runbook.command("resume"))


def one_secret(team: Production) -> None:
    node = team.follower()
    read = "keyward kv get -field=A secret/prod/app"
    team.admin("keyward kv put secret/prod/app A=first")
    backup = Runbook(team, "backup.md", "Back up")
    backup.run(node, *backup.blocks[0])

    team.admin("keyward kv put secret/prod/app A=second")
    runbook = Runbook(team, "backup.md", "Restore one secret or folder", {"2026-01-31T07:59:59Z": moment(team)})
    team.admin("keyward kv put secret/prod/app A=last")
    team.admin("keyward kv metadata delete -force secret/prod/app")
    team.await_backup(team.await_health())

    for line, value in zip(runbook.blocks[0], ["last", "second", "first"], strict=True):
        runbook.run(node, line)
        team.admin(read).shows(f"^{value}$")


def rehearsal(team: Production) -> None:
    runbook = Runbook(team, "backup.md", "Rehearse a restore", {"=key": "=seal.key"})
    node = team.follower()
    team.bring_key(node)
    runbook.run(node, *runbook.blocks[0], TMPDIR=str(node.home))


def back_to_a_moment(team: Production) -> None:
    replica = team.boot("ap1", "10.1.0.1")
    team.add_replica(replica)
    runbook = Runbook(team, "backup.md", "Restore to a moment", {"2026-01-31T08:00:00Z": "", "NAME": "mona"})
    preview, empty, start, restore = runbook.blocks
    first, *_ = voters = team.nodes[:3]
    team.bring_key(first)
    team.admin("keyward people add mona")

    runbook.values["2026-01-31T08:00:00Z"] = moment(team)
    team.admin("keyward kv patch secret/kept MISTAKE=made")
    team.await_backup(first)
    runbook.run(first, *preview)
    team.admin("keyward kv get secret/kept").shows("MISTAKE")

    for node in team.nodes:
        runbook.run(node, *empty)
    for node in voters:
        runbook.run(node, *start)
    runbook.run(first, *restore)
    runbook.run(first, runbook.command("invite")).shows("invitation")

    team.nodes.remove(replica)
    team.await_health()
    team.nodes.append(replica)
    team.add_replica(replica)
    team.check()
    team.remove(replica)


def lost_quorum(team: Production) -> None:
    survivor, *lost = team.nodes
    team.await_backup(survivor)
    for node in lost:
        team.lose(node)

    runbook = Runbook(team, "runbooks.md", "The quorum is lost")
    recover(runbook, survivor, sum(runbook.blocks, []))
    end_the_pause(team, runbook, survivor)
    for node in lost:
        team.replace(node.address)
    team.check_like_the_others(team.nodes[-1])


def total_loss(team: Production) -> None:
    lost = list(team.nodes)
    team.await_backup(lost[0])
    for node in lost:
        team.lose(node)
    first, *_ = [team.replace(node.address) for node in lost]

    runbook = Runbook(team, "backup.md", "Restore")
    team.bring_key(first)
    runbook.run(first, *runbook.blocks[0])
    team.check_like_the_others(team.nodes[-1])


def fail_over_and_back(team: Production, has_late_write: bool = False) -> None:
    runbook = Runbook(team, "runbooks.md", "Fail over and back")
    promote, restore, retire, join, hand_back = runbook.blocks
    voters = list(team.nodes)
    replica = team.boot("ap1", "10.1.0.1")
    team.add_replica(replica)
    team.check()
    replica.script("test ! -e /etc/keyward/cluster.key").succeeded()

    if has_late_write:
        replica.script("systemctl stop keyward").succeeded()
        team.write(voters[0])
        team.await_backup(voters[0])
    for node in voters:
        node.cut_power()
        team.nodes.remove(node)

    if has_late_write:
        runbook.attempt(replica, promote[1]).refused("operator restore")
        team.bring_key(replica)
        runbook.run(replica, *restore)
    else:
        recover(runbook, replica, promote)
        end_the_pause(team, Runbook(team, "backup.md", "The pause"), replica)
    team.operator.resolve([replica.address])
    team.check()

    for node in voters:
        node.script("systemctl start keyward").succeeded()
    for node in voters:
        runbook.run(node, *retire)
    for node in voters:
        runbook.values = {"@10.0.0.1": f"@{node.address}"}
        runbook.build(node, join)
        team.nodes.append(node)
    team.await_health()

    team.operator.resolve(ADDRESSES)
    runbook.run(voters[0], *hand_back)
    team.empty(replica)
    team.nodes = [*voters, replica]
    team.add_replica(replica)
    team.check()
    team.remove(replica)


def fail_over_by_restore(team: Production) -> None:
    fail_over_and_back(team, has_late_write=True)


def damaged_single_node(team: Production) -> None:
    while len(team.nodes) > 1:
        team.remove(team.await_health())
        team.operator.resolve([node.address for node in team.nodes])
    [node] = team.nodes
    team.configure(node, [node.address])
    node.script("systemctl restart keyward").succeeded()
    team.check()
    team.admin("keyward operator backup last.snap", node)

    runbook = Runbook(team, "runbooks.md", "A file is damaged", {"FILE": "last.snap"})
    runbook.run(node, *sum(runbook.blocks, []))
    team.check()

    team.configure(node)
    node.script("systemctl restart keyward && rm -r /var/lib/keyward.damaged").succeeded()
    for address in ADDRESSES:
        if address != node.address:
            team.replace(address)
    team.operator.resolve(ADDRESSES)


def emergency_read(team: Production) -> None:
    team.admin("keyward kv put secret/prod/db password=needed")
    team.await_backup(team.await_health())
    runbook = Runbook(team, "runbooks.md", "Read a secret while everything is down")
    [start], [restore, login, read] = runbook.blocks

    laptop = Machine(team.folder, team.binary, "laptop", "10.0.0.103")
    laptop.script("ip link set eth0 down").succeeded()
    team.bring_key(laptop)
    runbook.values = {start: f"{start} > log 2>&1 & echo $! > /run/keyward.pid"}
    runbook.run(laptop, start)
    alone = {"KEYWARD_ADDR": "http://127.0.0.1:8300", "KEYWARD_TOKEN": ""}
    eventually(lambda: laptop.script("keyward status", **alone).shows("^Initialized +false"))

    token = runbook.run(laptop, restore, **alone).find(r"not shown again: (\S+)")
    runbook.enter(laptop, login, replies(("(?i)token.*: $", token)), **alone)
    runbook.run(laptop, read, **alone).shows("^needed$")
    laptop.script("kill $(cat /run/keyward.pid)").succeeded()
    laptop.destroy()


PROCEDURES = [
    one_secret,
    rehearsal,
    back_to_a_moment,
    lost_quorum,
    total_loss,
    fail_over_and_back,
    fail_over_by_restore,
    damaged_single_node,
    emergency_read,
]
