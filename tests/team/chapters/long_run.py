"""A program that is started once outlives its token and its secret id."""

import subprocess

from fixture.clock import eventually


def a_watched_program_follows_changes_after_six_weeks(team):
    yield 14
    service = team.add_service("worker")
    program = "sh -c 'printenv LOG_LEVEL >> levels; exec cat'"
    line = f". ./login.sh; exec keyward run -watch -env '*={service.secret}' -- {program} 2> run.log"

    # The program ends with its input.
    with subprocess.Popen(["bash", "-ec", line], cwd=service.home, env=service.environment(), stdin=subprocess.PIPE):
        eventually(lambda: service.script("cat run.log levels").shows("^info"))
        service.install(team.at_work("olga").run("keyward machine rotate worker"))
        team.check(service)
        # Otherwise the year would start a second instance every day.
        del team.applications["worker"]

        yield 56
        team.at_work("olga").run(f"keyward kv patch {service.secret} LOG_LEVEL=debug")
        team.secrets[service.secret]["LOG_LEVEL"] = "debug"
        eventually(lambda: service.script("cat run.log levels").shows("^debug"))


CHAPTERS = [a_watched_program_follows_changes_after_six_weeks]
