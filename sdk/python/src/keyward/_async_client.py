"""The asyncio interface."""

import asyncio
import concurrent.futures
import inspect
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Literal, final

from ._base import BaseClient, BaseGrant, BaseLease, Watch, has_passed, issued, log_failed_probe
from ._core import CanaryOutcome
from ._errors import ConfigurationError, KeywardError
from ._messages import Answer
from ._reference import parse
from ._secret import Credentials, Hidden, Secret
from ._tasks import run_async

_LOOP_CHECK_SECONDS = 1


@final
class AsyncGrant(BaseGrant):
    """A permission to use one secret, bound to a key in this process."""

    __slots__ = ()

    async def read(self) -> Secret:
        """Reads the secret without the cache, which takes one use."""
        return await run_async(self._client._core().read_with(self._grant))

    async def revoke(self) -> None:
        """Ends the grant."""
        await run_async(self._revoke())


@final
class AsyncLease(BaseLease):
    """A database account that is renewed, and replaced before it ends."""

    __slots__ = ()

    async def credentials(self) -> Credentials:
        """Returns the current account. Call it for each new connection."""
        return await run_async(self._client._core().lease_credentials(self._lease))

    async def close(self) -> None:
        """Revokes the accounts that this process got."""
        await run_async(self._close())

    async def __aenter__(self) -> AsyncLease:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class AsyncClient(BaseClient):
    """`Client` for asyncio. It belongs to no loop, so several can share it.

    Cancelling a read leaves the request to its other callers.
    Cancelling a write ends its retries, but an attempt that was sent can still take effect.
    """

    __slots__ = ()

    async def get(self, reference: str) -> Secret:
        """Returns a secret through the cache."""
        core, parsed = self._core(), parse(reference)
        return core.cache.fresh(parsed) or await run_async(core.get(parsed))

    async def invalidate(self, secret: Secret) -> Secret:
        """Says that this version was rejected, and returns the current one. Concurrent calls share one request."""
        return await run_async(self._invalidate(secret))

    def watch(self, reference: str, callback: Callable[[Secret | KeywardError], object]) -> Watch:
        """Calls back with the first value, each other value, and the error when the value is lost.

        It returns at once. The callback may be asynchronous. It runs on the current loop, until that is closed.
        """
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            raise ConfigurationError("watch needs a running event loop") from None

        async def call_if_open(change: Secret | KeywardError) -> None:
            if not watch._watcher.closed:
                await _call(callback, change)

        def deliver(change: Secret | KeywardError) -> None:
            if not loop.is_closed():
                future = asyncio.run_coroutine_threadsafe(call_if_open(change), loop)
                while not loop.is_closed():
                    if concurrent.futures.wait([future], _LOOP_CHECK_SECONDS).done:
                        future.result()
                        return
            watch.close()

        watch = self._watch(reference, deliver, survives_fork=False)
        return watch

    def credentials(self, reference: str, *, per_connection: bool = False) -> Callable[[], Awaitable[Credentials]]:
        """See `Client.credentials`."""
        parsed = parse(reference)

        async def current() -> Credentials:
            return await run_async(self._core().credentials(parsed, pins=not per_connection))

        return current

    async def put(
        self, reference: str, data: Mapping[str, object], *, cas: int | None = None, force: Sequence[str] = ()
    ) -> int:
        """Writes a version and returns its number. `cas` is the expected current version, or 0 for none.

        If nothing differs, no version is added. Harm whose kind or id is not in `force` raises a `ConflictError` with
        `findings`.
        """
        hidden = Hidden(data)
        del data  # Error trackers record the variables of this frame.
        return await run_async(self._put(reference, hidden, cas, force))

    async def set_alias(
        self, reference: str, alias: str, version: int, *, expected: int | None, force: Sequence[str] = ()
    ) -> None:
        """Points an alias to a version, if it now points to `expected`; None means that it does not exist."""
        await run_async(self._set_alias(reference, alias, version, expected, force))

    async def aliases(self, reference: str) -> dict[str, int]:
        """Returns the version of each alias."""
        return await run_async(self._aliases(reference))

    async def grant(
        self,
        reference: str,
        *,
        action: Literal["read", "use"] | None = None,
        purpose: str | None = None,
        ttl_seconds: int | None = None,
        max_uses: int | Literal["unlimited"] | None = None,
        destination: Mapping[str, object] | None = None,
    ) -> AsyncGrant:
        """Gets a grant to `read` a secret, or to `use` it in `execute`. The server has the defaults."""
        steps = self._grant(reference, action, purpose, ttl_seconds, max_uses, destination)
        return AsyncGrant(self, await run_async(steps))

    async def execute(self, request: Mapping[str, Any], grants: Mapping[str, AsyncGrant] | None = None) -> Answer:
        """Has the server make a call with a secret. `request` is the body of `POST /v1/execute`.

        Slots take references, and `grants` has a grant by the name of its slot.
        The call is never made twice: after a lost response the error has `outcome_unknown`.
        """
        hidden = Hidden(request)
        del request  # Error trackers record the variables of this frame.
        return await run_async(self._core().execute(hidden, issued(grants)))

    async def lease(self, role: str, *, purpose: str | None = None, ttl_seconds: int | None = None) -> AsyncLease:
        """Gets an account of the database role `mount/role`, and keeps one valid until the lease is closed."""
        return AsyncLease(self, *await run_async(self._lease(role, purpose, ttl_seconds)))

    async def canary(self, reference: str, probe: Callable[[Secret], object]) -> CanaryOutcome:
        """Tries the next version of a rotation, and reports the result.

        The probe may be asynchronous. It fails if it raises an exception, or returns a false value other than None.
        """
        if not callable(probe):
            raise ConfigurationError("the probe is a function")
        parsed = parse(reference)
        secret = await run_async(self._core().read_canary(parsed))
        if secret is None:
            return "none"
        try:
            passed = has_passed(await _call(probe, secret))
        except Exception as error:
            log_failed_probe(secret, error)
            passed = False
        return await run_async(self._core().report_canary(parsed, passed=passed))

    async def close(self) -> None:
        """Stops the background work, revokes the leases and empties the cache, within two seconds."""
        await run_async(self._close())

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


async def _call[T](function: Callable[[T], object], argument: T) -> object:
    result = function(argument)
    return await result if inspect.isawaitable(result) else result
