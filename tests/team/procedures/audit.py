"""Audit files are moved, deleted and damaged, and a sink loses its records."""

from fixture.clock import eventually
from fixture.production import Production
from fixture.runbook import Runbook

AUDIT = "/var/lib/keyward/audit"
# Each read adds an audit record.
FILL = "curl -sk -H \"X-Vault-Token: $KEYWARD_TOKEN\" 'https://127.0.0.1:8200/v1/secret/data/shop?version=[1-200]'"


def full_disk(team: Production) -> None:
    node = team.follower()
    archive = node.home / "archive"
    archive.mkdir()
    runbook = Runbook(team, "runbooks.md", "A disk is full", {"/mnt/archive": str(archive)})

    with team.settings([node], r"/^\[audit\]/a segment_bytes = 1048576"):
        team.await_health()
        while len(node.script(f"ls {AUDIT}/*.jsonl*").succeeded().text.split()) < 3:
            team.admin(f"{FILL} > /dev/null", node)
        runbook.run(node, *runbook.blocks[0])
        assert any(archive.iterdir()), "no file was moved"
        team.check()


def deleted_audit_files(team: Production) -> None:
    runbook = Runbook(team, "runbooks.md", "Audit files were deleted")
    [[show, clear]] = runbook.blocks
    node = team.follower()
    node.script(f"rm {AUDIT}/*.jsonl").succeeded()
    runbook.repeat(node, show)
    runbook.run(node, clear)


def damaged_audit_log(team: Production) -> None:
    node = team.follower()
    damaged = node.script(f"systemctl stop keyward; cd {AUDIT}; ls *.jsonl | tail -n 1").succeeded().text.split()[-1]
    runbook = Runbook(team, "runbooks.md", "Only the audit log", {"FILE": damaged})
    damage = f"printf '?' | dd conv=notrunc status=none of={AUDIT}/{damaged}"
    node.script(f"{damage}; systemctl start keyward").refused("is damaged")
    runbook.run(node, runbook.command("new-audit-stream"))
    node.script("systemctl start keyward").succeeded()

    runbook.run(node, *runbook.blocks[0])
    team.await_health()
    runbook.attempt(node, "keyward audit search -since=1h").shows("success").lacks("damaged lines")


def sink_lost_its_records(team: Production) -> None:
    runbook = Runbook(team, "runbooks.md", "An audit sink is down")
    duties = Runbook(team, "cluster.md", "Duties")
    node = team.follower()
    receiver = team.provider()
    section = f'$a [audit.http]\\nurl = "{receiver.url}/chat"'

    with receiver.running(), team.settings(team.nodes, section):
        team.check()
        request = team.admin("keyward read -format=json secret/data/shop", node).find(r'"request_id": "([^"]+)')
        eventually(lambda: receiver.check_chat(request))

        node.script("systemctl stop keyward").succeeded()
        receiver.chat.clear()
        runbook.run(node, runbook.command("resend-http"))
        node.script("systemctl start keyward").succeeded()
        eventually(lambda: receiver.check_chat(request))

    team.await_condition("unmet_duty")
    duties.repeat(team.operator, *duties.blocks[0])


# The sink comes first: `doctor` fails if it has to skip records that are missing or damaged.
PROCEDURES = [sink_lost_its_records, full_disk, deleted_audit_files, damaged_audit_log]
