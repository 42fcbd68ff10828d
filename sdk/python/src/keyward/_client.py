"""The blocking interface."""

import inspect
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Literal, final

from ._base import BaseClient, BaseGrant, BaseLease, Watch, has_passed, issued, log_failed_probe
from ._core import CanaryOutcome
from ._errors import ConfigurationError, KeywardError
from ._messages import Answer
from ._reference import parse
from ._secret import Credentials, Hidden, Secret
from ._tasks import run


@final
class Grant(BaseGrant):
    """A permission to use one secret, bound to a key in this process."""

    __slots__ = ()

    def read(self) -> Secret:
        """Reads the secret without the cache, which takes one use."""
        return run(self._client._core().read_with(self._grant))

    def revoke(self) -> None:
        """Ends the grant."""
        run(self._revoke())


@final
class Lease(BaseLease):
    """A database account that is renewed, and replaced before it ends."""

    __slots__ = ()

    def credentials(self) -> Credentials:
        """Returns the current account. Call it for each new connection."""
        return run(self._client._core().lease_credentials(self._lease))

    def close(self) -> None:
        """Revokes the accounts that this process got."""
        run(self._close())

    def __enter__(self) -> Lease:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Client(BaseClient):
    """A client with a cache. Share one among all threads; it also works in a forked process.

    A reference is a URI or `mount/path[#key][?version=N|?alias=NAME]`.
    All methods raise subclasses of `KeywardError`.
    """

    __slots__ = ()

    def get(self, reference: str) -> Secret:
        """Returns a secret through the cache."""
        core, parsed = self._core(), parse(reference)
        return core.cache.fresh(parsed) or run(core.get(parsed))

    def invalidate(self, secret: Secret) -> Secret:
        """Says that this version was rejected, and returns the current one. Concurrent calls share one request."""
        return run(self._invalidate(secret))

    def watch(self, reference: str, callback: Callable[[Secret | KeywardError], object]) -> Watch:
        """Calls back with the first value, each other value, and the error when the value is lost.

        It returns at once. The callback runs on a thread of its own, also in forked processes.
        """
        _require_blocking(callback)
        return self._watch(reference, callback, survives_fork=True)

    def credentials(self, reference: str, *, per_connection: bool = False) -> Callable[[], Credentials]:
        """Returns a function for connection pools, which gives the keys `username` and `password` of one version.

        A rotation waits for the version that it gave last. With `per_connection` it does not: you then promise to call
        the function for each new connection, and never to keep its result.
        """
        parsed = parse(reference)

        def current() -> Credentials:
            return run(self._core().credentials(parsed, pins=not per_connection))

        return current

    def put(
        self, reference: str, data: Mapping[str, object], *, cas: int | None = None, force: Sequence[str] = ()
    ) -> int:
        """Writes a version and returns its number. `cas` is the expected current version, or 0 for none.

        If nothing differs, no version is added. Harm whose kind or id is not in `force` raises a `ConflictError` with
        `findings`.
        """
        hidden = Hidden(data)
        del data  # Error trackers record the variables of this frame.
        return run(self._put(reference, hidden, cas, force))

    def set_alias(
        self, reference: str, alias: str, version: int, *, expected: int | None, force: Sequence[str] = ()
    ) -> None:
        """Points an alias to a version, if it now points to `expected`; None means that it does not exist."""
        run(self._set_alias(reference, alias, version, expected, force))

    def aliases(self, reference: str) -> dict[str, int]:
        """Returns the version of each alias."""
        return run(self._aliases(reference))

    def grant(
        self,
        reference: str,
        *,
        action: Literal["read", "use"] | None = None,
        purpose: str | None = None,
        ttl_seconds: int | None = None,
        max_uses: int | Literal["unlimited"] | None = None,
        destination: Mapping[str, object] | None = None,
    ) -> Grant:
        """Gets a grant to `read` a secret, or to `use` it in `execute`. The server has the defaults."""
        return Grant(self, run(self._grant(reference, action, purpose, ttl_seconds, max_uses, destination)))

    def execute(self, request: Mapping[str, Any], grants: Mapping[str, Grant] | None = None) -> Answer:
        """Has the server make a call with a secret. `request` is the body of `POST /v1/execute`.

        Slots take references, and `grants` has a grant by the name of its slot.
        The call is never made twice: after a lost response the error has `outcome_unknown`.
        """
        hidden = Hidden(request)
        del request  # Error trackers record the variables of this frame.
        return run(self._core().execute(hidden, issued(grants)))

    def lease(self, role: str, *, purpose: str | None = None, ttl_seconds: int | None = None) -> Lease:
        """Gets an account of the database role `mount/role`, and keeps one valid until the lease is closed."""
        return Lease(self, *run(self._lease(role, purpose, ttl_seconds)))

    def canary(self, reference: str, probe: Callable[[Secret], object]) -> CanaryOutcome:
        """Tries the next version of a rotation, and reports the result.

        The probe fails if it raises an exception, or returns a false value other than None.
        """
        _require_blocking(probe)
        parsed = parse(reference)
        secret = run(self._core().read_canary(parsed))
        if secret is None:
            return "none"
        try:
            result: Hidden[object] = Hidden(probe(secret))
        except Exception as error:
            log_failed_probe(secret, error)
            result = Hidden(False)
        if inspect.isawaitable(result.reveal()):
            raise ConfigurationError("an asynchronous probe needs AsyncClient")
        return run(self._core().report_canary(parsed, passed=has_passed(result.reveal())))

    def close(self) -> None:
        """Stops the background work, revokes the leases and empties the cache, within two seconds."""
        run(self._close())

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _require_blocking(function: Callable[..., object]) -> None:
    if not callable(function) or inspect.iscoroutinefunction(function):
        raise ConfigurationError("give an ordinary function; an asynchronous one needs AsyncClient")
