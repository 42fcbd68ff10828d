"""People and machines lose their access, or have too much of it."""

import json
import re

from fixture import guides
from fixture.computer import Result
from fixture.installation import SECRET, URL
from fixture.machines import NAME, Machine
from fixture.production import Production
from fixture.runbook import Runbook, replies

PASSWORD = "a password of her own"


def leaked_token(team: Production) -> None:
    token = team.admin("keyward token create -policy=default -field=token 2> /dev/null").text.strip()
    look_up = lambda: team.operator.script("keyward token lookup", KEYWARD_ADDR=URL, KEYWARD_TOKEN=token)
    look_up().succeeded()

    runbook = Runbook(team, "runbooks.md", "A token leaked")
    runbook.enter(team.operator, runbook.command("incident open"), replies((": $", token), (r"\[y/N\]: $", "y")))
    look_up().refused("revoked|blocked")


def login_loop(team: Production) -> None:
    runbook = Runbook(team, "runbooks.md", "A machine logs in in a loop")
    [search, limit], [lift] = runbook.blocks
    role = team.admin("keyward machine add web -field=role_id 2> /dev/null").text.strip()
    secret = team.admin("keyward machine rotate web -overlap=0 -field=secret_id 2> /dev/null").text.strip()
    leader = team.await_health()

    def log_in(count: int) -> Result:
        body = json.dumps({"role_id": role, "secret_id": secret})
        curl = f"curl -s -o /dev/null -w '%{{http_code}}\\n' --resolve {NAME}:8200:{leader.address} -d '{body}'"
        return team.operator.script(f"for _ in $(seq {count}); do {curl} {URL}/v1/auth/approle/login; done")

    log_in(1).shows("^200$")
    runbook.repeat(team.operator, search).shows("web")
    runbook.run(team.operator, limit)
    log_in(20).shows("^429$")
    runbook.run(team.operator, lift)
    log_in(20).succeeded().lacks("^429$")


def provider_outage(team: Production) -> None:
    runbook = Runbook(team, "runbooks.md", "The identity provider is down", {"NAME": "ann", "PATH": SECRET})
    provider = team.provider()
    laptop = Machine(team.folder, team.binary, "ann", "10.0.0.104")
    laptop.resolve([node.address for node in team.nodes])
    own = {"KEYWARD_ADDR": URL, "KEYWARD_TOKEN": ""}
    runbook.values["=oidc"] = f"=oidc listenaddress={laptop.address}"

    def sign_on() -> Result:
        opened = set()

        def browse(screen: str) -> None:
            for page in set(re.findall(rf"({provider.url}/authorize\S+)\n", screen)) - opened:
                opened.add(page)
                account = {"sub": "ann", "email": "ann@acme.example", "email_verified": True, "groups": []}
                provider.authorize(page, account, laptop.address)

        return runbook.enter(laptop, runbook.command("=oidc"), browse, BROWSER="true", **own)

    with provider.running():
        for line in guides.commands("guides/people.md", "Set up single sign-on"):
            team.admin(f"printf example | {line.replace('https://sso.example', provider.url)}")
        team.admin("keyward people add ann -sso=ann@acme.example")
        sign_on()

        with provider.outage():
            link = runbook.run(team.operator, runbook.command("invite")).field("link")
            accept = f"KEYWARD_ADDR={URL} keyward people accept {link}"
            laptop.terminal(accept, replies(("password: $", PASSWORD), ("again: $", PASSWORD))).succeeded()
            runbook.enter(laptop, runbook.command("=userpass"), replies(("password: $", PASSWORD)), **own)
            laptop.script(f"keyward kv get {SECRET}", **own).refused("ann may do nothing there")
            runbook.run(team.operator, runbook.command("access allow"))
            laptop.script(f"keyward kv get {SECRET}", **own).succeeded()
        sign_on()

        # The provider ends with this procedure, and `doctor` fails while a method's provider is down.
        team.admin("keyward auth disable -force oidc")
    laptop.destroy()


def second_region(team: Production) -> None:
    replica = team.boot("ap1", "10.1.0.1")
    team.add_replica(replica)
    runbook = Runbook(team, "runbooks.md", "Serve a second region")
    (put, get), mount = runbook.blocks
    runbook.run(team.operator, put)
    at_replica = {"REPLICA": f"https://{replica.address}:8200", "KEYWARD_TLS_SERVER_NAME": "keyward.example"}
    runbook.repeat(team.operator, get, **at_replica).shows("^for-all-regions$")
    team.remove(replica)

    region, token = team.single_node(lambda node: node.script("keyward operator init").succeeded())
    runbook.run(team.operator, *mount, EU=f"https://{region.address}:8200", EU_TOKEN=token).shows("^stored-in-eu$")
    team.admin("keyward secrets disable -force eu")
    region.destroy()


PROCEDURES = [leaked_token, login_loop, provider_outage, second_region]
