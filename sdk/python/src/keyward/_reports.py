"""Reports of the versions that a client holds."""

import secrets
import threading

from . import _messages
from ._cache import Cache
from ._errors import KeywardError
from ._session import Session
from ._settings import VERSION, Settings
from ._tasks import Pool, log
from ._time import NEVER, Moment
from ._transport import Transport

_AFTER_CHANGE_SECONDS = 1
_INTERVAL_SECONDS = 60


class Reporter:
    """Sends the reports of one instance, from its first read on."""

    def __init__(self, settings: Settings, transport: Transport, session: Session, cache: Cache) -> None:
        self._settings = settings
        self._transport = transport
        self._session = session
        self._cache = cache
        self._instance = secrets.token_hex(16)
        self._pool = Pool("report", 1)
        self._lock = threading.Lock()
        self._sequence = 0
        self._holds: set[tuple[str, int]] = set()
        self._changed_due = self._regular_due = NEVER
        self._reported_stale_serves = self._reported_refresh_failures = 0

    def tick(self, now: Moment) -> None:
        if (holds := self._cache.holds()) != self._holds:
            self._holds = holds
            if self._changed_due == NEVER:
                self._changed_due = now.plus(_AFTER_CHANGE_SECONDS)
        if (now.reached(self._changed_due) or now.reached(self._regular_due)) and not self._lock.locked():
            self._changed_due, self._regular_due = NEVER, now.plus(_INTERVAL_SECONDS)
            self._pool.submit(lambda: self.send(self._settings.timeout))

    def send(self, timeout: float) -> None:
        with self._lock:
            cache, token = self._cache, self._session.current
            stale_serves, refresh_failures, holds = cache.stale_serves, cache.refresh_failures, cache.holds()
            if not cache.was_used or not token or not self._session.is_usable(token):
                return
            self._sequence += 1
            report = {
                "instance": self._instance,
                "sequence": self._sequence,
                "client": f"python/{VERSION}",
                "holds": [{"uri": uri, "version": version} for uri, version in sorted(holds)],
                "stale_serves": stale_serves - self._reported_stale_serves,
                "refresh_failures": refresh_failures - self._reported_refresh_failures,
            }
            try:
                self._transport.send_once(_messages.client_report(report), token, timeout)
            except KeywardError as error:
                log.debug("%s", error)
            else:
                self._reported_stale_serves, self._reported_refresh_failures = stale_serves, refresh_failures
