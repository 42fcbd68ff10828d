"""The guide's administrators can follow the other guides."""

from fixture import guides
from fixture.clock import eventually
from fixture.team import credential


def follow(person, page, *headings):
    for heading in headings:
        for line in guides.commands(f"guides/{page}", heading):
            person.run(line)


def the_guide_to_secrets_works(team):
    yield 7
    omar = team.at_work("omar")
    follow(omar, "secrets.md", "Store and read secrets", "Roll back", "Delete and restore")
    follow(omar, "secrets.md", "Label, find and copy secrets")


def the_guide_to_rotation_works(team):
    yield 7
    follow(team.at_work("omar"), "rotation.md", "Rotate a secret")


def the_guide_to_certificates_works(team):
    yield 14
    follow(team.at_work("omar"), "certificates.md", "Certificates")


def the_guide_to_transit_works_after_the_advised_entry(team):
    yield 14
    omar = team.at_work("omar")

    for line in guides.commands("guides/transit.md", "Encrypt application data"):
        if "transit encrypt" in line:
            omar.paste(omar.attempt(line).refused("may not").advice("keyward access allow"))
        omar.run(line)


def a_developer_rotates_one_key_and_rolls_back(team):
    yield 21
    ann = team.at_work("ann")
    path = "secret/dev/billing"
    before = team.secrets[path]

    ann.run(f"keyward rotate start {path} -generate -key=SESSION_SECRET -promote")
    assert ann.read(path, "SESSION_SECRET") != before["SESSION_SECRET"]
    assert ann.read(path, "DATABASE_URL") == before["DATABASE_URL"]

    team.edit_settings()
    ann.run(f"keyward rotate rollback {path}")
    assert ann.read(path, "SESSION_SECRET") == before["SESSION_SECRET"]
    assert ann.read(path, "PORT") == team.secrets[path]["PORT"]


def the_vendors_key_is_replaced_everywhere(team):
    yield 119
    omar = team.at_work("omar")
    new_key = credential("vendor, second key")
    found = omar.run("keyward kv search -key=VENDOR_API_KEY")
    billing = f"{team.prod}/billing"
    old_version = omar.run(f"keyward kv get {billing}").find(r"^version (\d+)")

    for path, values in team.secrets.items():
        found.shows(path)
        omar.run(f"printf %s {new_key} | keyward rotate start {path} VENDOR_API_KEY=- -promote")
        values["VENDOR_API_KEY"] = new_key

    yield 126
    omar = team.at_work("omar")
    eventually(lambda: omar.run(f"keyward rotate status {billing}").shows("complete ✓"))
    cause = "the version is deleted" if team.is_strict else "no value"
    omar.attempt(f"keyward kv get -version={old_version} {billing}").refused(cause)


def the_level_rotate_does_not_read(team):
    yield 140
    path = f"{team.prod}/billing"
    olga = team.at_work("olga")
    olga.run(f"keyward access allow emil rotate {path}")

    emil = team.at_work("emil")
    rotation = emil.run(f"keyward rotate start {path} -generate -key=SESSION_SECRET -promote")
    emil.attempt(f"keyward kv get {path}").refused("may not read")

    value = olga.read(path, "SESSION_SECRET")
    assert value != team.secrets[path]["SESSION_SECRET"]
    assert value not in rotation.text, rotation
    team.secrets[path]["SESSION_SECRET"] = value


def a_schedule_outlasts_its_authors_login(team):
    yield 147
    mailer = team.applications["mailer"]
    seen = {team.secrets[mailer.secret].pop("SESSION_SECRET")}
    team.at_work("omar").run(f"keyward rotate schedule set {mailer.secret} -interval=30d -key=SESSION_SECRET")

    def new_value():
        # A schedule that finds its last rotation unfinished tries again after five minutes.
        team.clock.advance(300)
        value = mailer.values()["SESSION_SECRET"]
        assert value not in seen, "the schedule has not rotated the key"
        return value

    for day in [210, 273, 336, 399]:
        yield day
        seen.add(eventually(new_value))


def an_administrator_removes_a_secret_without_reading_it(team):
    yield 154
    olga = team.at_work("olga")
    path = team.store("prod", "retired")
    ida = team.newcomer("ida")
    ida.accept(olga.run("keyward people add ida -admin"))

    ida.attempt(f"keyward kv get {path}").refused("may not read")
    olga.run(f"keyward kv delete {path}")
    ida.run(f"keyward kv metadata delete {path}")
    olga.attempt(f"keyward kv metadata get {path}").refused("no secret")

    del team.secrets[path]
    olga.run("keyward people change ida -admin=false")


def a_denial_names_the_entry_that_is_missing(team):
    yield 161
    emil = team.at_work("emil")
    line = "keyward kv patch secret/staging/mailer RETRIES=3"

    denial = emil.attempt(line).refused("emil may not write")
    team.at_work("olga").paste(denial.advice("keyward access allow"))
    emil.run(line)


CHAPTERS = [
    the_guide_to_secrets_works,
    the_guide_to_rotation_works,
    the_guide_to_certificates_works,
    the_guide_to_transit_works_after_the_advised_entry,
    a_developer_rotates_one_key_and_rolls_back,
    the_vendors_key_is_replaced_everywhere,
    the_level_rotate_does_not_read,
    a_schedule_outlasts_its_authors_login,
    an_administrator_removes_a_secret_without_reading_it,
    a_denial_names_the_entry_that_is_missing,
]
