"""Only a different value renews an age, and Keyward invents only passwords."""

from fixture.clock import eventually
from fixture.team import credential


def a_password_stays_overdue_until_it_changes(team):
    yield 147
    olga = team.at_work("olga")
    folder = "secret/dev/archive/"
    olga.run(f"keyward kv put {folder}old DB_PASSWORD={credential('archive')} FLAVOUR=orange TZ=Europe/Berlin")
    olga.run(f"keyward rotate schedule set {folder} -max-age=5d")

    yield 154
    olga = team.at_work("olga")
    olga.run(f"keyward kv move {folder}old {folder}new")
    assert "DB_PASSWORD" in olga.attempt(f"keyward rotate overdue {folder}").text

    olga.run(f"keyward kv patch {folder}new DB_PASSWORD={credential('new archive')}")
    assert "FLAVOUR" in olga.attempt(f"keyward rotate overdue {folder}").text
    olga.run("keyward kv classify -setting FLAVOUR")
    olga.run(f"keyward rotate overdue {folder}")

    olga.run(f"keyward rotate schedule delete {folder}")
    for name in ["old", "new"]:
        olga.run(f"keyward kv delete {folder}{name}")
        olga.run(f"keyward kv metadata delete {folder}{name}")


def a_folders_schedule_reports_the_url_that_it_skips(team):
    yield 140
    olga = team.at_work("olga")
    folder = "secret/dev/queue/"
    url = f"amqp://shop:{credential('queue')}@queue.example"
    olga.run(f"keyward kv put {folder}url AMQP_URL={url}")
    olga.run(f"keyward rotate schedule set {folder} -interval=5d")

    yield 147
    olga = team.at_work("olga")
    assert olga.read(f"{folder}url", "AMQP_URL") == url
    assert "skipped" in olga.attempt(f"keyward rotate overdue {folder}").text
    eventually(lambda: olga.attempt("keyward doctor").shows("a schedule skips secrets"))

    olga.run(f"keyward rotate schedule delete {folder}")
    olga.run(f"keyward kv delete {folder}url")
    olga.run(f"keyward kv metadata delete {folder}url")


CHAPTERS = [a_password_stays_overdue_until_it_changes, a_folders_schedule_reports_the_url_that_it_skips]
