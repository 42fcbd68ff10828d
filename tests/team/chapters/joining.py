"""A colleague gets from an empty home to a running application in two commands."""

START = "keyward run -- printenv DATABASE_URL"


def two_commands_start_the_application(team):
    yield 35
    ann = team.at_work("ann")
    ann.run("mkdir shop && cd shop && keyward setup 'secret/{env}/shop'")
    invitation = team.at_work("olga").run("keyward people add gus -group=developers")
    expected = team.secrets["secret/dev/shop"]["DATABASE_URL"]

    gus = team.newcomer("gus")
    login = gus.accept(invitation)
    assert login.prompts == ["password", "password, again"], login
    assert gus.password not in login.text, login

    # The project's repository has this file.
    gus.script(f"cp -r '{ann.home}/shop' .").succeeded()
    started = gus.run(f"cd shop && {START}")
    assert started.text.strip() == expected, started

    printed = gus.run('cd shop && eval "$(keyward print env)" && printenv DATABASE_URL')
    assert printed.text.strip() == expected, printed
    nested = gus.run(f"cd shop && keyward run -environment=staging -- {START}")
    assert nested.text.strip() == team.secrets["secret/staging/shop"]["DATABASE_URL"], nested

    yield 36
    expired = gus.attempt(f"cd shop && {START}").refused("expired")
    login = gus.paste(expired.advice("keyward login"))
    assert login.prompts == ["password"], login
    gus.run(f"cd shop && {START}").shows(expected)


def check_refusal(person, link, cause):
    login = person.terminal(f"keyward login {link}", person.answer).refused(cause)
    assert not login.prompts, login
    assert not list(person.home.iterdir()), f"something was stored:\n{login}"


def a_bad_link_is_named_and_stores_nothing(team):
    yield 42
    hal = team.newcomer("hal")
    invitation = team.at_work("olga").run("keyward people add hal")
    link = invitation.field("link")
    fingerprint = invitation.find("[0-9a-f]{64}")

    check_refusal(hal, link[:-10], "incomplete")
    check_refusal(hal, link.replace(fingerprint, fingerprint[::-1]), "fingerprint")

    yield 49
    check_refusal(hal, link, "expired")

    invitation = team.at_work("olga").run("keyward people invite hal")
    hal.accept(invitation)
    check_refusal(team.newcomer("hals-laptop"), invitation.field("link"), "used")


def a_blocked_person_is_told_so_after_the_code(team):
    yield 252
    olga = team.at_work("olga")
    zoe = team.newcomer("zoe")
    zoe.accept(olga.run("keyward people add zoe"))
    zoe.set_up_phone()

    olga.paste(olga.run("keyward offboard -yes zoe").advice("keyward incident close"))
    login = zoe.attempt("keyward login").refused("cannot log in")
    assert login.prompts == ["password", "code"], login


CHAPTERS = [
    two_commands_start_the_application,
    a_bad_link_is_named_and_stores_nothing,
    a_blocked_person_is_told_so_after_the_code,
]
