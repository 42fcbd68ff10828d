"""An engine of SQLAlchemy whose pool follows rotations and leases. Only this module needs SQLAlchemy."""

import contextlib
import os
import time
import weakref
from collections.abc import Callable
from typing import Any

import sqlalchemy

from ._errors import ConfigurationError
from ._secret import Credentials
from ._tasks import log, spawn

__all__ = ["create_engine"]


def create_engine(
    url: str | sqlalchemy.URL, credentials: Callable[[], Credentials], **options: Any
) -> sqlalchemy.Engine:
    """Like SQLAlchemy's function, but each connection takes the current account, and is replaced before that ends.

    `credentials` is `Client.credentials(…)` or `Lease.credentials`. The engine also works in a forked process.
    """
    lifetime = credentials().connection_lifetime
    if not 0 <= options.get("pool_recycle", -1) <= lifetime:
        options["pool_recycle"] = lifetime
    engine = sqlalchemy.create_engine(url, **options)

    keeper = _PoolKeeper(engine, credentials, lifetime)
    sqlalchemy.event.listen(engine, "do_connect", keeper.set_account)
    spawn("pool", keeper.run)
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=keeper.restart_in_child)
    return engine


class _PoolKeeper:
    """SQLAlchemy replaces a connection only when it is checked out, so an idle one would hold up a rotation."""

    def __init__(self, engine: sqlalchemy.Engine, credentials: Callable[[], Credentials], lifetime: float) -> None:
        self._engine = weakref.ref(engine)
        self._credentials = credentials
        self._lifetime = lifetime
        self._users: weakref.WeakKeyDictionary[object, str] = weakref.WeakKeyDictionary()

    def set_account(self, _dialect: object, record: object, _arguments: object, parameters: dict[str, Any]) -> None:
        account = self._credentials()
        parameters.update(user=account.username, password=account.password)
        self._users[record] = account.username

    def restart_in_child(self) -> None:
        if engine := self._engine():
            # The parent goes on using its connections.
            engine.dispose(close=False)
            self._users.clear()
            spawn("pool", self.run)

    def run(self) -> None:
        while self._engine():
            time.sleep(self._lifetime)
            try:
                self._replace_idle_connections()
            except ConfigurationError:
                return  # The client or the lease is closed.
            except Exception as error:
                # The text of a driver's error may contain the password.
                log.warning("idle connections are not replaced yet: %s", type(error).__name__)

    def _replace_idle_connections(self) -> None:
        # This call also ends the client's reports of the former version.
        username = self._credentials().username
        engine = self._engine()
        has_former_user = any(user != username for user in list(self._users.values()))

        if has_former_user and engine and isinstance(engine.pool, sqlalchemy.QueuePool):
            with contextlib.ExitStack() as connections:
                for _ in range(engine.pool.checkedin()):
                    connections.enter_context(engine.connect())
