"""Runs the operations of the scenario suite, one JSON object per line: `driver.py sync` or `driver.py asyncio`."""

import asyncio
import collections
import contextlib
import inspect
import json
import os
import pickle
import pprint
import sys
import threading
import time
import traceback
import warnings
from decimal import Decimal

import keyward


async def resolve(result):
    """Lets one driver serve both clients."""
    return await result if inspect.isawaitable(result) else result


def printed(thing):
    texts = [repr(thing), str(thing), f"{thing}", pprint.pformat(thing), json.dumps(thing, default=str)]
    for show in (vars, pickle.dumps, inspect.getmembers if isinstance(thing, keyward.Secret) else repr):
        with contextlib.suppress(TypeError):
            texts.append(repr(show(thing)))
    return "\n".join(texts)


def described_error(error):
    # The frames of this file hold the scenario's own values.
    frames = traceback.walk_tb(error.__traceback__)
    variables = [repr(frame.f_locals) for frame, _ in frames if frame.f_code.co_filename != __file__]
    causes = [repr(error.__cause__), repr(error.__context__)]
    return {
        "kind": error.kind,
        "code": error.code,
        "status": error.status,
        "hint": error.hint,
        "findings": [{"kind": each.kind, "variable": each.variable, "id": each.id} for each in error.findings],
        "outcome_unknown": error.outcome_unknown,
        "text": "\n".join([printed(error), *traceback.format_exception(error), *causes, *variables]),
    }


def described(secret):
    keys = secret.keys()
    return {
        "value": secret.reveal() if len(keys) == 1 else None,
        "fields": {key: secret.field(key).reveal() for key in keys},
        "version": secret.version,
        "stale": secret.stale,
        "text": printed(secret),
    }


def account(credentials):
    return {"username": credentials.username, "password": credentials.password}


class Driver:
    def __init__(self, mode):
        self.client_class = {"sync": keyward.Client, "asyncio": keyward.AsyncClient}[mode]
        self.client = None
        self.monotonic = self.wall = 0.0
        self.last, self.changes, self.pools, self.grants, self.leases = {}, {}, {}, {}, {}

    async def together(self, callers, call):
        if self.client_class is keyward.AsyncClient:
            outcomes = await asyncio.gather(*(call() for _ in range(callers)), return_exceptions=True)
        else:
            outcomes, barrier = [], threading.Barrier(callers)

            def caller():
                barrier.wait()
                try:
                    outcomes.append(call())
                except keyward.KeywardError as error:
                    outcomes.append(error)

            threads = [threading.Thread(target=caller) for _ in range(callers)]
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
        values = [described(each)["value"] for each in outcomes if isinstance(each, keyward.Secret)]
        return {"values": collections.Counter(values), "errors": callers - len(values)}

    async def open(self, **settings):
        settings = {name: float(value) if isinstance(value, Decimal) else value for name, value in settings.items()}
        clock = keyward.Clock(lambda: time.monotonic() + self.monotonic, lambda: time.time() + self.wall)
        self.client = self.client_class(clock=clock, **settings)
        return {"text": printed(self.client)}

    async def get(self, ref):
        self.last[ref] = await resolve(self.client.get(ref))
        return described(self.last[ref])

    async def get_many(self, ref, callers):
        return await self.together(callers, lambda: self.client.get(ref))

    async def invalidate(self, ref, callers=1):
        return await self.together(callers, lambda: self.client.invalidate(self.last[ref]))

    async def advance(self, monotonic=0, wall=0):
        self.monotonic, self.wall = self.monotonic + float(monotonic), self.wall + float(wall)

    async def watch(self, ref):
        self.client.watch(ref, self.changes.setdefault(ref, []).append)

    async def watched(self, ref):
        return [
            {"value": described(change)["value"]} if isinstance(change, keyward.Secret) else {"error": change.kind}
            for change in list(self.changes[ref])
        ]

    async def credentials(self, ref):
        if ref not in self.pools:
            self.pools[ref] = self.client.credentials(ref)
        return account(await resolve(self.pools[ref]()))

    async def put(self, ref, data, cas=None, force=()):
        return await resolve(self.client.put(ref, data, cas=cas, force=force))

    async def set_alias(self, ref, alias, version, expected=None, force=()):
        await resolve(self.client.set_alias(ref, alias, version, expected=expected, force=force))

    async def aliases(self, ref):
        return await resolve(self.client.aliases(ref))

    async def grant(self, name, ref, **terms):
        grant = self.grants[name] = await resolve(self.client.grant(ref, **terms))
        return {"id": grant.id, "bound": grant.thumbprint is not None, "text": printed(grant)}

    async def grant_read(self, name):
        return described(await resolve(self.grants[name].read()))

    async def grant_revoke(self, name):
        await resolve(self.grants[name].revoke())

    async def execute(self, request, grants=None):
        grants = {slot: self.grants[name] for slot, name in (grants or {}).items()}
        answer = await resolve(self.client.execute(request, grants))
        return {"status": answer.status, "body": answer.body}

    async def lease(self, name, role):
        self.leases[name] = await resolve(self.client.lease(role))
        return {"text": printed(self.leases[name])}

    async def lease_credentials(self, name):
        return account(await resolve(self.leases[name].credentials()))

    async def lease_close(self, name):
        await resolve(self.leases[name].close())

    async def canary(self, ref, **options):
        seen = []

        def probe(secret):
            seen.append(described(secret)["value"])
            return options["pass"]

        outcome = await resolve(self.client.canary(ref, probe))
        return {"outcome": outcome, "value": seen[0] if seen else None}

    def fork_get(self, ref):
        async def in_child():
            reply = await self.handle({"op": "get", "ref": ref})
            await self.close()
            return reply

        reader, writer = os.pipe()
        if (child := os.fork()) == 0:
            try:
                with open(writer, "w") as pipe:
                    json.dump(asyncio.run(in_child()), pipe)
            finally:
                os._exit(0)
        os.close(writer)
        with open(reader) as pipe:
            reply = json.load(pipe)
        os.waitpid(child, 0)
        return reply

    async def close(self):
        await resolve(self.client.close())

    async def handle(self, request):
        try:
            return {"ok": await getattr(self, request.pop("op"))(**request)}
        except keyward.KeywardError as error:
            return {"error": described_error(error)}


def main():
    driver, loop = Driver(sys.argv[1]), asyncio.new_event_loop()
    # The loop keeps running between requests, for the callbacks of `watch`.
    threading.Thread(target=loop.run_forever, daemon=True).start()
    for line in sys.stdin.buffer:
        request = json.loads(line, parse_float=Decimal)
        if request["op"] == "fork_get":
            reply = driver.fork_get(request["ref"])
        else:
            reply = asyncio.run_coroutine_threadsafe(driver.handle(request), loop).result()
        print(json.dumps(reply), flush=True)


if __name__ == "__main__":
    # Python warns about each fork of a process with threads.
    warnings.filterwarnings("ignore", ".*fork.*", DeprecationWarning)
    main()
