"""Single sign-on knows a person by the provider's id. The chapters here rely on the first."""

from fixture import guides


def add(team, name, flags=""):
    """Returns a new person, and the printed line with which she logs in."""
    printed = team.at_work("olga").run(f"keyward people add {name} -sso={name}@acme.example {flags}")
    return team.newcomer(name), printed.advice("keyward login")


def the_provider_is_connected(team):
    yield 238
    if not team.is_strict:
        team.connect_provider()
    team.at_work("olga").run("keyward read auth/oidc/config").shows(team.provider.url)


def a_person_moves_from_her_password(team):
    yield 245
    fay = team.people["fay"]
    line = team.at_work("olga").run("keyward people change fay -sso=fay@acme.example").advice("keyward login")

    fay.sign_on(line, sub="2001", email="fay@acme.example", groups=["staff"]).succeeded()
    fay.run("keyward kv get secret/dev/shop")
    fay.attempt("keyward login -method=userpass username=fay").refused("password is wrong")


def a_person_is_followed_to_her_new_address(team):
    yield 245
    read = "keyward kv get secret/staging/shop"
    sue, line = add(team, "sue", "-group=developers")
    sue.sign_on(line, sub="2002", email="Sue@Acme.example", groups=["staff"]).succeeded()
    sue.run(read)

    yield 252
    new_account = {"sub": "2002", "email": "sue.miller@acme.example", "groups": ["staff"]}
    sue.sign_on(line, **new_account).succeeded()
    sue.run(read)

    namesake = team.newcomer("another-sue")
    namesake.sign_on(line, sub="2003", email="sue@acme.example", groups=["staff"]).succeeded()
    namesake.attempt(read).refused("may do nothing")

    olga = team.at_work("olga")
    incident = olga.run("keyward offboard -yes sue").shows("secret/staging/shop").find(r"inc_\w+")
    # `doctor` warns of an incident that stays open.
    olga.paste(f"keyward incident confirm -reason='only staging' {incident} secret/staging/shop")
    olga.paste(f"keyward incident close {incident}").shows("closed by olga")
    sue.attempt(read).refused("revoked")
    sue.sign_on(line, **new_account).refused("login .* was refused")


def no_groups_are_accepted_but_a_truncated_list_is_not(team):
    yield 259
    tom, line = add(team, "tom")
    account = {"sub": "2004", "email": "tom@acme.example"}

    tom.sign_on(line, **account).succeeded()
    tom.sign_on(line, **account, _claim_names={"groups": "src1"}).refused("login .* was refused")


def a_group_of_the_provider_gets_access(team):
    yield 259
    for line in guides.commands("guides/people.md", "Give access to a provider's group"):
        team.at_work("olga").run(line)

    uma, line = add(team, "uma")
    account = {"sub": "2005", "email": "uma@acme.example"}
    uma.sign_on(line, **account, groups=["support"]).succeeded()
    uma.run("keyward kv get secret/staging/mailer")

    yield 266
    uma.sign_on(line, **account).succeeded()
    uma.attempt("keyward kv get secret/staging/mailer").refused("may do nothing")


CHAPTERS = [
    the_provider_is_connected,
    a_person_moves_from_her_password,
    a_person_is_followed_to_her_new_address,
    no_groups_are_accepted_but_a_truncated_list_is_not,
    a_group_of_the_provider_gets_access,
]
