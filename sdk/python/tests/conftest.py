"""A scripted server for exact races and malformed answers. The scenario suite uses the real one."""

import json
import os
import queue
import threading
import time
from contextlib import suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

import keyward
from keyward import _core, _session, _tasks

REFERENCE = "secret/prod/db#password"
URI = "keyward+kv2://secret/prod/db"
TOKEN = "s.token-that-must-not-show"
VALUE = "value-that-must-not-show"


def wait_for(condition):
    deadline = time.monotonic() + 10
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition was not reached"
        time.sleep(0.002)
    return result


def problem(status, code, **more):
    return status, {"title": "Refused", "status": status, "code": code, **more}


def version(number, **more):
    return 200, {"uri": URI, "version": number, "data": {"password": f"{VALUE}-{number}"}, **more}


@dataclass
class Seen:
    path: str
    headers: object
    body: object
    port: int


class Gate:
    """An answer that is held back until `open`."""

    def __init__(self, answer):
        self.answer, self.reached, self.opened = answer, threading.Event(), threading.Event()

    def __call__(self, _handler):
        self.reached.set()
        self.opened.wait(10)
        return self.answer


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def answer(self):
        path, body = self.path.removeprefix("/v1/"), self.rfile.read(int(self.headers["Content-Length"] or 0))
        self.server.seen.append(Seen(path, self.headers, json.loads(body or "null"), self.client_address[1]))
        script = self.server.scripts.get(path, [(404, {"errors": []})])
        answer = script.pop(0) if len(script) > 1 else script[0]
        with suppress(OSError):
            answer = answer(self) if callable(answer) else answer
            if isinstance(answer, tuple):
                body = answer[1] if isinstance(answer[1], bytes) else json.dumps(answer[1]).encode()
                self.wfile.write(b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%s" % (answer[0], len(body), body))
                return
            self.wfile.write(answer or b"")
        self.close_connection = True

    do_GET = do_POST = do_DELETE = answer  # noqa: N815


class Server(ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.seen, self.events = [], queue.Queue()
        self.scripts = {"events": [self.stream], "sdk/report": [(204, b"")], "secrets/read": [version(1)]}

    def handle_error(self, *_):
        """Clients abort connections."""

    def on(self, path, *answers):
        """The last answer repeats. Bytes are sent as they are, and None closes the connection."""
        self.scripts[path] = list(answers)

    def requests(self, path="secrets/read"):
        return [each for each in self.seen if each.path == path]

    def stream(self, handler):
        handler.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\nid: 1\n\n")
        while chunk := self.events.get():
            handler.wfile.write(chunk)

    def emit(self, kind, **data):
        self.events.put(f"id: 2\nevent: {kind}\ndata: {json.dumps(data)}\n\n".encode())


class ManualClock:
    monotonic, wall = 1000.0, 1e9

    def advance(self, seconds):
        self.monotonic += seconds
        self.wall += seconds


@pytest.fixture(autouse=True)
def environment(monkeypatch, tmp_path):
    for name in list(os.environ):
        if name.startswith(("KEYWARD_", "BAO_", "VAULT_")):
            monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(_core, "_TICK_SECONDS", 0.01)
    monkeypatch.setattr(_session, "_LOGIN_INTERVAL_SECONDS", 0.05)


@pytest.fixture
def server():
    with Server() as server:
        threading.Thread(target=server.serve_forever, args=(0.005,), daemon=True).start()
        yield server
        server.shutdown()
        for _ in server.requests("events"):
            server.events.put(None)


@pytest.fixture
def clock():
    return ManualClock()


@pytest.fixture
def connect(server, clock):
    clients = []

    def connect(kind=keyward.Client, **settings):
        manual = keyward.Clock(lambda: clock.monotonic, lambda: clock.wall)
        clients.append(
            kind(server.url, **{"login": keyward.Token(TOKEN), "retry_seconds": 0, "clock": manual} | settings)
        )
        return clients[-1]

    yield connect
    for client in clients:
        _tasks.run(client._close())
