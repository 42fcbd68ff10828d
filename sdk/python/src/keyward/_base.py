"""The parts that the blocking and the asyncio interface have in common."""

import os
import weakref
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from typing import Literal, final

from . import _json, _messages, _reference, _settings
from ._core import Core
from ._errors import ConfigurationError, capture, unwrap
from ._leases import ManagedLease
from ._login import Login, StrPath
from ._messages import IssuedGrant
from ._reference import Reference
from ._secret import Hidden, Opaque, Secret
from ._tasks import Steps, log
from ._time import Clock
from ._watch import Change, Watcher

_clients: weakref.WeakSet[BaseClient] = weakref.WeakSet()
# The open leases and watches keep their client alive, so that it goes on serving them.
_in_use: dict[object, BaseClient] = {}


class BaseClient(Opaque):
    """The settings of a client, and its core in the current process."""

    __slots__ = ("__weakref__", "_cores", "_current")

    def __init__(
        self,
        address: str | Sequence[str] | None = None,
        *,
        login: Login | None = None,
        bind_token: bool | None = None,
        dpop_key: StrPath | None = None,
        ca_cert: StrPath | None = None,
        ca_cert_pem: str | None = None,
        tls_server_name: str | None = None,
        client_cert: StrPath | None = None,
        client_key: StrPath | None = None,
        namespace: str | None = None,
        timeout_seconds: float | None = None,
        retry_seconds: float = 30,
        cache_ttl_seconds: float = 60,
        max_stale_seconds: float = 365 * 86400,
        fail_open_on_refresh_error: bool = True,
        fail_open_on_explicit_revocation: bool = False,
        purpose: str | None = None,
        clock: Clock | None = None,
    ) -> None:
        """Checks the settings, and sends nothing. Those that are left out come from the environment.

        Args:
            address: The addresses of the servers, as a list or separated by commas.
            login: A `Token`, `AppRole`, `Kubernetes` or `Jwt`.
            bind_token: True binds the token of each login to a key in memory, so that a copy is useless.
            dpop_key: The same with the P-256 key in this file. A given token may be bound to it, too.
            ca_cert: The file with the trusted authorities, instead of the system's.
            ca_cert_pem: The same as text.
            tls_server_name: The name in the servers' certificates, if it is not their host.
            client_cert: The file with the client's certificate.
            client_key: The file with its key.
            namespace: The tenant to log in to, or a namespace of Vault or OpenBao.
            timeout_seconds: The time for a whole request to one address; 5 by default.
            retry_seconds: The time for all attempts of one call.
            cache_ttl_seconds: For how long a value is fresh. 0 turns the cache off.
            max_stale_seconds: For how much longer it is served while it cannot be refreshed.
            fail_open_on_refresh_error: False never serves an expired value.
            fail_open_on_explicit_revocation: Must be False.
            purpose: The purpose of reads, and the default for grants, leases and calls.
            clock: The source of time, for tests.

        Raises:
            ConfigurationError: A setting is invalid, or there is no login.
        """

        def create() -> Core:
            if fail_open_on_explicit_revocation is not False:
                raise ConfigurationError(
                    "fail_open_on_explicit_revocation must be False: revoked values are not served"
                )
            if not isinstance(fail_open_on_refresh_error, bool):
                raise ConfigurationError("fail_open_on_refresh_error is True or False")
            max_stale = _settings.seconds("max_stale_seconds", max_stale_seconds)
            trust = _settings.trust(ca_cert, ca_cert_pem, tls_server_name, client_cert, client_key)
            addresses, trust = _settings.server(address, trust, login)
            chosen = _settings.login(login, addresses, trust)
            settings = _settings.Settings(
                addresses=addresses,
                trust=trust,
                login=chosen,
                signer=_settings.signer(bind_token, dpop_key, chosen),
                namespace=_settings.namespace(namespace),
                timeout=_settings.timeout(timeout_seconds),
                retry=_settings.seconds("retry_seconds", retry_seconds),
                cache_ttl=_settings.seconds("cache_ttl_seconds", cache_ttl_seconds),
                max_stale=max_stale if fail_open_on_refresh_error else 0,
                purpose=_settings.purpose(_settings.variable("PURPOSE") if purpose is None else purpose),
                clock=clock or Clock(),
            )
            context = settings.trust.context() if any(each.tls for each in settings.addresses) else None
            return Core(settings, context, self._abandonment(), forked=False)

        self._current = _checked(create)
        # The cores of earlier processes are kept, because freeing their TLS state could wait for a lock forever.
        self._cores: dict[tuple[Core, int], Core] = {}
        _clients.add(self)

    def __repr__(self) -> str:
        # Error trackers also print a client whose constructor has failed.
        addresses = self._current.settings.addresses if hasattr(self, "_current") else ()
        return f"<{type(self).__name__} {','.join(map(str, addresses))}>"

    def _abandonment(self) -> Callable[[], bool]:
        client = weakref.ref(self)
        return lambda: client() is None

    def _core(self) -> Core:
        # Servers such as uWSGI fork without running Python's hooks.
        return self._current if self._current.pid == os.getpid() else self._after_fork()

    def _after_fork(self) -> Core:
        parent = self._current
        if parent.pid == os.getpid():
            return parent
        created = Core(parent.settings, parent.connections.context, self._abandonment(), forked=True)
        # Of several threads, only the first gets its core into the dictionary. A lock could be inherited as held.
        core = self._cores.setdefault((parent, created.pid), created)
        if core is created:
            core.inherit(parent)
            self._current = core
        return core

    def _invalidate(self, secret: Secret) -> Steps[Secret]:
        if not isinstance(secret, Secret):
            raise ConfigurationError("invalidate takes the Secret that was rejected")
        return self._core().invalidate(_reference.parse(secret.uri), secret)

    def _watch(self, reference: str, callback: Callable[[Change], object], *, survives_fork: bool) -> Watch:
        watcher = Watcher(_reference.parse(reference), callback, survives_fork=survives_fork)
        self._core().watch(watcher)
        _in_use[watcher] = self
        return Watch(self, watcher)

    def _put(
        self, reference: str, data: Hidden[Mapping[str, object]], cas: int | None, force: Sequence[str]
    ) -> Steps[int]:
        parsed = _reference.parse(reference)
        return self._core().change(parsed, lambda: _messages.put(parsed, data, cas, force))

    def _set_alias(
        self, reference: str, alias: str, version: int, expected: int | None, force: Sequence[str]
    ) -> Steps[None]:
        parsed = _reference.parse(reference)
        return self._core().change(parsed, lambda: _messages.set_alias(parsed, alias, version, expected, force))

    def _aliases(self, reference: str) -> Steps[dict[str, int]]:
        return self._core().aliases(_reference.parse(reference))

    def _grant(
        self,
        reference: str,
        action: str | None,
        purpose: str | None,
        ttl_seconds: int | None,
        max_uses: int | Literal["unlimited"] | None,
        destination: Mapping[str, object] | None,
    ) -> Steps[IssuedGrant]:
        terms = _json.without_none(
            action=action,
            purpose=self._purpose(purpose),
            ttl_seconds=ttl_seconds,
            max_uses=max_uses,
            destination=destination,
        )
        if max_uses == "unlimited":
            terms["max_uses"] = None
        return self._core().grant(_reference.parse(reference), terms)

    def _lease(self, role: str, purpose: str | None, ttl_seconds: int | None) -> Steps[tuple[Reference, ManagedLease]]:
        parsed = _reference.parse(role, "keyward+db")
        lease = yield from self._core().lease(parsed, self._purpose(purpose), ttl_seconds)
        _in_use[lease] = self
        return parsed, lease

    def _purpose(self, given: str | None) -> str | None:
        return _settings.purpose(given) or self._current.settings.purpose

    def _close(self) -> Steps[None]:
        for user, client in list(_in_use.items()):
            if client is self:
                _in_use.pop(user, None)
        return self._core().close()


def _checked(create: Callable[[], Core]) -> Core:
    def attempt() -> Core:
        try:
            return create()
        except TypeError, AttributeError, ValueError:
            raise ConfigurationError("a setting has the wrong type or form") from None

    return unwrap(capture(attempt))


def _after_fork_in_child() -> None:
    for client in list(_clients):
        if isinstance(error := capture(client._after_fork), Exception):
            log.error("the client cannot continue after the fork: %s", error)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)


@final
class Watch(Opaque):
    """The subscription of one callback. It lasts until it or its client is closed."""

    __slots__ = ("_client", "_watcher")

    def __init__(self, client: BaseClient, watcher: Watcher) -> None:
        self._client = client
        self._watcher = watcher

    def close(self) -> None:
        """Ends the callbacks. One that has begun runs to its end."""
        self._client._core().cache.unwatch(self._watcher)
        _in_use.pop(self._watcher, None)

    def __enter__(self) -> Watch:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<Watch {self._watcher.reference.uri}>"


class BaseGrant(Opaque):
    """The terms of a grant."""

    __slots__ = ("_client", "_grant")

    def __init__(self, client: BaseClient, grant: IssuedGrant) -> None:
        self._client = client
        self._grant = grant

    @property
    def id(self) -> str:
        """The public id, `gr_…`."""
        return self._grant.id

    @property
    def uri(self) -> str:
        """The URI that it is for."""
        return self._grant.reference.uri

    @property
    def thumbprint(self) -> str | None:
        """The thumbprint of the key that the server has bound it to."""
        return self._grant.thumbprint

    @property
    def expires_at(self) -> datetime | None:
        """Its end, by the server's clock."""
        return self._grant.expires_at

    def _revoke(self) -> Steps[None]:
        return self._client._core().send(lambda: _messages.revoke_grant(self._grant))

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.id} {self.uri}>"


def issued(grants: Mapping[str, BaseGrant] | None) -> dict[str, IssuedGrant]:
    if not all(isinstance(grant, BaseGrant) for grant in (grants or {}).values()):
        raise ConfigurationError("grants maps the names of slots to the results of grant()")
    return {slot: grant._grant for slot, grant in (grants or {}).items()}


class BaseLease(Opaque):
    """A managed lease of one role."""

    __slots__ = ("_client", "_lease", "_role")

    def __init__(self, client: BaseClient, role: Reference, lease: ManagedLease) -> None:
        self._client = client
        self._role = role
        self._lease = lease

    @property
    def uri(self) -> str:
        """The URI of the role."""
        return self._role.uri

    def _close(self) -> Steps[None]:
        _in_use.pop(self._lease, None)
        return self._client._core().close_lease(self._lease)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.uri}>"


def has_passed(result: object) -> bool:
    """A probe that returns nothing has passed."""
    return result is None or bool(result)


def log_failed_probe(secret: Secret, error: Exception) -> None:
    # The text of the application's error may contain the value.
    log.warning("the probe of %s raised %s", secret.uri, type(error).__name__)
