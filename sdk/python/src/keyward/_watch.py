"""The delivery of changes to one callback."""

import threading
from collections import deque
from collections.abc import Callable

from ._errors import KeywardError
from ._reference import Reference
from ._secret import Secret, is_same_version
from ._tasks import log, spawn

Change = Secret | KeywardError

_PENDING_MAX = 64


class Watcher:
    """Calls back in order, on a thread of its own. A callback that falls far behind misses the oldest changes."""

    def __init__(self, reference: Reference, callback: Callable[[Change], object], *, survives_fork: bool) -> None:
        self.reference = reference
        self.survives_fork = survives_fork
        self.closed = False
        self._callback = callback
        self._lock = threading.Lock()
        self._pending: deque[Change] = deque(maxlen=_PENDING_MAX)
        self._delivered: Change | None = None
        self._running = False

    def offer(self, change: Change) -> None:
        """Queues the change, unless it repeats the last one."""
        with self._lock:
            if _repeats(change, self._pending[-1] if self._pending else self._delivered):
                return
            self._pending.append(change)
            if not self._running:
                self._running = spawn("watch", self._deliver)

    def discard_values(self) -> None:
        """Keeps purged values from a callback that is behind."""
        with self._lock:
            self._pending = deque((each for each in self._pending if not isinstance(each, Secret)), _PENDING_MAX)

    def reset_in_child(self) -> None:
        self._lock, self._pending, self._running = threading.Lock(), deque(maxlen=_PENDING_MAX), False

    def _deliver(self) -> None:
        while True:
            with self._lock:
                if self.closed or not self._pending:
                    self._running = False
                    return
                change = self._delivered = self._pending.popleft()
            try:
                self._callback(change)
            except BaseException as error:
                # The text of the application's error may contain the value.
                log.error("the callback for %s raised %s", self.reference.uri, type(error).__name__)


def _repeats(change: Change, last: Change | None) -> bool:
    if isinstance(change, Secret):
        return isinstance(last, Secret) and is_same_version(last, change) and last.keys() == change.keys()
    return isinstance(last, KeywardError)
