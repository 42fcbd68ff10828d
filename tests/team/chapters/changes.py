"""People, machines and paths change."""

from fixture.team import NO_ACCESS


def a_renamed_person_keeps_her_access(team):
    yield 182
    dora = team.at_work("dora")
    team.at_work("olga").run("keyward people rename dora dorothea")
    dora.run("keyward kv get secret/dev/shop")

    yield 189
    dora.run("keyward login -method=userpass username=dorothea")
    dora.run("keyward kv get secret/dev/shop")


def an_administrator_is_renamed_by_another(team):
    yield 182
    line = "keyward people rename omar omar-k"
    omar = team.at_work("omar")
    omar.attempt(line).refused("another administrator")

    team.at_work("olga").run(line)
    omar.run("keyward people list").shows("^omar-k .* administrator")
    team.at_work("olga").run("keyward people rename omar-k omar")


def a_rename_to_a_taken_name_changes_nothing(team):
    yield 182
    olga = team.at_work("olga")
    before = olga.run("keyward people list").text

    olga.attempt("keyward people rename ben omar").refused("omar")
    assert olga.run("keyward people list").text == before
    team.at_work("ben").attempt(f"keyward kv get {team.prod}/shop").refused(f"ben {NO_ACCESS}")


def a_lost_password_is_replaced_by_an_invitation(team):
    yield 196
    ben = team.at_work("ben")
    invitation = team.at_work("olga").run("keyward people invite ben -reset")
    ben.attempt("keyward kv get secret/dev/shop").refused("revoked")
    ben.attempt("keyward login").refused("password is wrong")

    ben.password = "another password of ben"
    ben.accept(invitation)
    ben.run("keyward kv get secret/dev/shop")


def nobody_inherits_by_a_leavers_name(team):
    yield 203
    olga = team.at_work("olga")
    olga.run("keyward access allow carl read secret/staging/billing")
    carl = team.at_work("carl")
    carl.run("keyward kv get secret/staging/billing")

    olga.run("keyward people remove carl")
    carl.attempt("keyward kv get secret/staging/billing").refused("revoked")
    carl.attempt("keyward login").refused("password is wrong")

    yield 210
    namesake = team.newcomer("another-carl")
    namesake.accept(team.at_work("olga").run("keyward people add carl"))
    namesake.attempt("keyward kv get secret/staging/billing").refused("carl may do nothing")


def the_last_administrator_stays(team):
    # With approvals on, nobody would be left to approve Omar's return.
    yield 0
    olga = team.at_work("olga")
    olga.run("keyward people change omar -admin=false")

    try:
        olga.attempt("keyward people remove olga").refused("last administrator")
        olga.attempt("keyward people change olga -admin=false").refused("another administrator")
    finally:
        olga.run("keyward people change omar -admin")


def a_machine_is_renamed_and_later_removed(team):
    yield 210
    service = team.add_service("search")
    team.at_work("olga").run("keyward machine rename search catalogue")

    yield 217
    olga = team.at_work("olga")
    service.install(olga.run("keyward machine rotate catalogue"))
    team.check(service)

    del team.applications["search"]
    olga.run("keyward machine remove catalogue")
    service.start().refused("secret id is wrong")
    assert "catalogue" not in olga.run("keyward machine list && keyward access list").text


def deployments_move_to_another_branch(team):
    yield 224
    job = team.applications["deploy"]
    team.at_work("omar").run("keyward machine change deploy -branch=release")

    job.log_in().refused(job.REFUSAL)
    job.branch = "release"
    team.check(job)


def a_move_that_would_strand_a_service_is_refused(team):
    yield 231
    service = team.applications["billing"]
    new_path = f"{team.prod}/payments/billing"
    omar = team.at_work("omar")
    old_path = service.secret
    refusal = omar.attempt(f"keyward kv move {old_path} {new_path}").refused("does not cover the new path")
    team.check(service)

    omar.run(f"keyward kv copy {old_path} {new_path}")
    omar.paste(refusal.advice("keyward access allow billing"))
    team.secrets[new_path] = team.secrets.pop(old_path)
    service.secret = new_path
    omar.attempt(f"keyward kv delete {old_path}").refused("they use it now")
    team.check(service)

    yield 232
    team.at_work("omar").run(f"keyward kv delete {old_path}")
    team.check(service)


def an_entry_that_matches_nothing_is_refused(team):
    yield 231
    team.at_work("omar").attempt("keyward access allow developers read 'secret/{env}/shop'").refused("literally")


CHAPTERS = [
    a_renamed_person_keeps_her_access,
    an_administrator_is_renamed_by_another,
    a_rename_to_a_taken_name_changes_nothing,
    a_lost_password_is_replaced_by_an_invitation,
    nobody_inherits_by_a_leavers_name,
    the_last_administrator_stays,
    a_machine_is_renamed_and_later_removed,
    deployments_move_to_another_branch,
    a_move_that_would_strand_a_service_is_refused,
    an_entry_that_matches_nothing_is_refused,
]
