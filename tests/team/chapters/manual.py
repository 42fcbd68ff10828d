"""A team can follow the guides to applications and to its daily work."""

import re

from fixture import guides
from fixture.computer import Computer


def follow(person, page, heading):
    """Runs a section's commands, and returns the result of the last."""
    results = [person.run(line) for line in guides.commands(f"guides/{page}", heading)]
    return results[-1]


def a_new_service_starts_with_the_command_of_its_unit(team):
    yield 7
    omar = team.at_work("omar")
    follow(omar, "applications.md", "Give secrets to applications").shows("s3cr3t")

    host = Computer(team.folder, "indexer")
    for name in ["indexer.sh", "indexer.secret-id"]:
        host.save(name, (omar.home / name).read_text())
    host.save("keyward.env", "@environment=dev\n*=secret/{env}/indexer\n")

    unit = "\n".join(guides.commands("guides/applications.md", "Start a service at boot"))
    start = re.search(r"^ExecStart=(.*)", unit, re.MULTILINE)[1]
    host.script(start.replace("/usr/local/bin/indexer", "printenv DB_PASSWORD")).succeeded().shows("s3cr3t")

    omar.run("keyward machine remove indexer")
    omar.run("keyward kv delete secret/prod/indexer")
    omar.run("keyward kv metadata delete secret/prod/indexer")


def a_developer_finds_who_changed_a_variable(team):
    yield 7
    follow(team.at_work("ann"), "secrets.md", "The history of one variable").shows(r"^STRIPE_KEY .* ann")

    team.at_work("omar").run("keyward kv delete secret/dev/blog")
    team.at_work("omar").run("keyward kv metadata delete secret/dev/blog")


CHAPTERS = [a_new_service_starts_with_the_command_of_its_unit, a_developer_finds_who_changed_a_variable]
