"""A parser of server-sent events."""

import re
from typing import NamedTuple

EVENT_BYTES_MAX = 64 << 10


class Event(NamedTuple):
    """The fields between two empty lines."""

    id: str | None
    type: str
    data: bytes


class TooLongError(ValueError):
    pass


class Parser:
    """Takes the bytes of one stream in chunks of any size."""

    def __init__(self) -> None:
        self.lines = 0
        self._line = b""
        self._after_return = False
        self._event = Event(None, "", b"")

    def feed(self, chunk: bytes) -> list[Event]:
        rest = chunk.removeprefix(b"\n") if self._after_return else chunk
        self._after_return = chunk.endswith(b"\r")
        *ends, start = re.split(rb"\r\n|\r|\n", rest)
        events = []
        for end in ends:
            line, self._line = self._line + end, b""
            if event := self._take(line if self.lines else line.removeprefix(b"\xef\xbb\xbf")):
                events.append(event)
        self._line += start
        self._check(self._line)
        return events

    def _check(self, line: bytes) -> None:
        if len(line) + len(self._event.data) > EVENT_BYTES_MAX:
            raise TooLongError

    def _take(self, line: bytes) -> Event | None:
        self._check(line)
        self.lines += 1
        event = self._event
        if not line:
            self._event = Event(None, "", b"")
            return None if event == self._event else event._replace(data=event.data.removesuffix(b"\n"))
        name, _, value = line.partition(b":")
        value = value.removeprefix(b" ")
        if name == b"data":
            self._event = event._replace(data=event.data + value + b"\n")
        elif name == b"event":
            self._event = event._replace(type=value.decode(errors="replace"))
        # The id is sent back in a header.
        elif name == b"id" and re.fullmatch(rb"[!-~]{1,256}", value):
            self._event = event._replace(id=value.decode())
        return None
