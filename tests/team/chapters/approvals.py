"""Approvals guard widening. The first chapter turns them on for the rest of the year."""

import re

from fixture import guides

APPROVE = r"keyward approvals approve \w+"


def request(person, line):
    """Types a line that must wait. Returns the printed line for the approver."""
    return person.attempt(line).refused("approv").find(APPROVE)


def approve(team, line, *names):
    """Omar approves a request, which must show him these names."""
    shown = team.at_work("omar").paste(line).text.partition("[y/N]")[0]
    assert re.search(r"^requester +olga\s*$", shown, re.MULTILINE), shown
    for name in names:
        assert re.search(rf"\b{name}\b", shown), f"the approver does not see `{name}`:\n{shown}"


def reject(team, line):
    """Omar rejects a request, since `doctor` warns of open ones that no channel reports."""
    team.at_work("omar").paste(line.replace(" approve ", " reject ") + " -reason=unwanted")


def two_administrators_turn_them_on(team):
    yield 301
    for name in ["olga", "omar"]:
        team.at_work(name).set_up_phone()

    for line in guides.commands("guides/approvals.md", "Turn approvals on"):
        team.at_work("olga").run(line)


def joining_a_group_waits_but_leaving_does_not(team):
    yield 308
    olga = team.at_work("olga")
    ann = team.at_work("ann")
    join = "keyward people change ann -join=operators"
    read = "keyward kv get secret/prod/shop"

    approval = request(olga, join)
    ann.attempt(read).refused("may not read")

    approve(team, approval, "olga", "ann", "operators")
    olga.run(join)
    ann.run(read)

    olga.run("keyward people change ann -leave=operators")
    ann.attempt(read).refused("may not read")


def an_entry_waits_but_its_removal_does_not(team):
    yield 315
    olga = team.at_work("olga")
    ben = team.at_work("ben")
    entry = "ben read secret/prod/mailer"

    approve(team, request(olga, f"keyward access allow {entry}"), "olga", "ben", "secret/prod/mailer")
    olga.run(f"keyward access allow {entry}")
    ben.run("keyward kv get secret/prod/mailer")

    olga.run(f"keyward access remove {entry}")
    ben.attempt("keyward kv get secret/prod/mailer").refused("may not read")


def each_way_to_more_rights_waits(team):
    yield 322
    for line in [
        "keyward people change ben -admin",
        "keyward people add max -admin",
        "keyward mfa reset omar",
        "keyward machine rotate billing",
        "keyward machine change deploy -branch=mine",
        "keyward people add max -group=operators",
        "keyward write identity/group/name/developers policies=keyward-admin",
        "keyward write auth/userpass/users/ben token_policies=keyward-admin",
    ]:
        reject(team, request(team.at_work("olga"), line))

    team.at_work("ben").attempt("keyward people list").refused("denied|may not")


def a_lost_password_does_not_stop_approvals(team):
    yield 400
    olga = team.at_work("olga")
    team.people["omar"].accept(olga.run("keyward people invite omar -reset"))

    approve(team, request(olga, "keyward people change emil -join=operators"), "emil")
    olga.run("keyward people change emil -join=operators")


CHAPTERS = [
    two_administrators_turn_them_on,
    joining_a_group_waits_but_leaving_does_not,
    an_entry_waits_but_its_removal_does_not,
    each_way_to_more_rights_waits,
    a_lost_password_does_not_stop_approvals,
]
