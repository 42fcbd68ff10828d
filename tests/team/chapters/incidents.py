"""Somebody leaves, and things leak. Only the listed variables are replaced and revoked."""

import re

from fixture.team import credential

SCREEN_LINES = 24


def listed(printed):
    """The paths and keys that an incident asks to replace. It must fit on one screen."""
    assert len(printed.text.splitlines()) <= SCREEN_LINES, printed

    variables = set()
    for first, key, others in re.findall(r"^\[ \] (\S+)#(\w+)(.*)", printed.text, re.MULTILINE):
        copies = re.findall(r"(?:secret|vault)/[^,# ]+", others)
        variables |= {(path, key) for path in (copies if "still in" in others else [first, *copies])}
    return variables


def store(team, project):
    """Stores a project in two environments, which share the key of a vendor that no other project has."""
    paths = [team.store(environment, project) for environment in ["dev", "prod"]]
    for path in paths:
        team.at_work("olga").run(f"keyward kv patch {path} VENDOR_API_KEY={credential(project)}")
    return paths


def credentials_of(dev, prod):
    return {(dev, "DATABASE_URL"), (dev, "SESSION_SECRET"), (dev, "VENDOR_API_KEY"), (prod, "VENDOR_API_KEY")}


def replace(team, variables):
    team.edit_settings()
    for path, key in sorted(variables):
        value = re.sub("[0-9a-f]{32}", credential(f"new {path}#{key}"), team.secrets[path][key])
        team.at_work("olga").run(f"keyward kv patch {path} {key}={value}")
    team.edit_settings()


def revoke(person, printed):
    """Ticks the open credentials, as somebody does who has revoked them at their issuers."""
    rows = re.findall(r"^\[ \] .*\[(val_\w+)\]", printed.text, re.MULTILINE)
    confirm = printed.advice("keyward incident confirm -revoked=ROW")
    return person.paste(confirm.replace("-revoked=ROW", " ".join(f"-revoked={row}" for row in rows)))


def a_developer_leaves(team):
    yield 217
    dev, prod = store(team, "blog")
    lea = team.newcomer("lea")
    lea.accept(team.at_work("olga").run("keyward people add lea -group=developers"))
    lea.run(f"keyward kv get {dev}")
    lea.run(f"keyward kv patch {dev} LOG_LEVEL=debug")

    yield 224
    olga = team.at_work("olga")
    printed = olga.run("keyward offboard -reason=left lea")
    printed.shows("for lea: 3 of ").shows("5 other variables are settings")
    assert listed(printed) == credentials_of(dev, prod), printed

    replace(team, listed(printed))
    close = revoke(olga, printed).advice("keyward incident close")
    olga.paste(close).shows("closed by olga").shows(f"{dev}#DATABASE_URL")
    olga.run("keyward report exposure lea").shows("Checklist: 0 of")
    olga.run("keyward people remove lea")


def an_env_file_leaks(team):
    yield 224
    dev, prod = store(team, "wiki")
    olga = team.at_work("olga")
    printed = olga.run(f"keyward incident open -secret={dev}")
    assert listed(printed) == credentials_of(dev, prod), printed

    forgotten = {(prod, "VENDOR_API_KEY")}
    replace(team, listed(printed) - forgotten)
    revoke(olga, printed)
    close = "keyward incident close " + printed.find(r"inc_\w+")
    status = olga.script(close).refused("stays open").advice("keyward incident status")
    assert listed(olga.script(status).shows("olga: opened the incident")) == forgotten

    replace(team, forgotten)
    olga.paste(close).shows("closed by olga")

    # A mistaken write is refused, and the leaked key cannot come back.
    olga.attempt(f"keyward kv put {prod} LOG_LEVEL=debug").refused("would drop")
    olga.attempt(f"keyward kv patch {prod} VENDOR_API_KEY={credential('wiki')}").refused("leaked in incident")


def a_laptop_is_stolen(team):
    yield 217
    dev, prod = store(team, "forum")
    lou = team.newcomer("lou")
    lou.accept(team.at_work("olga").run("keyward people add lou -group=developers"))
    lou.run(f"keyward kv get {dev}")

    yield 231
    olga = team.at_work("olga")
    printed = olga.run("keyward incident open -principal=lou -since=7d")
    assert listed(printed) == credentials_of(dev, prod), printed

    replace(team, listed(printed))
    closed = olga.paste(revoke(olga, printed).advice("keyward incident close"))
    invitation = olga.paste(closed.advice("keyward incident lift"))
    lou.attempt("keyward login").refused("password is wrong")

    lou.password = "another password of lou"
    lou.accept(invitation)
    lou.run(f"keyward kv get {dev}")


CHAPTERS = [a_developer_leaves, an_env_file_leaks, a_laptop_is_stolen]
