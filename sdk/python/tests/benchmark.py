"""Measures the processor time of a cached `get`, in the best of several rounds."""

import asyncio
import json
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

import keyward

REFERENCE = "secret/prod/app/db#password"
CALLS, ROUNDS = 10_000, 30


class OneSecret(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"uri": REFERENCE, "version": 1, "data": {"password": "x"}}).encode())

    def log_message(self, *_):
        pass


def blocking(client):
    client.get(REFERENCE)
    began = time.process_time()
    for _ in range(CALLS):
        client.get(REFERENCE)
    return time.process_time() - began


async def awaited(client):
    await client.get(REFERENCE)
    began = time.process_time()
    for _ in range(CALLS):
        await client.get(REFERENCE)
    return time.process_time() - began


with HTTPServer(("127.0.0.1", 0), OneSecret) as server:
    threading.Thread(target=server.serve_forever, daemon=True).start()
    for kind, measure in (keyward.Client, blocking), (keyward.AsyncClient, lambda each: asyncio.run(awaited(each))):
        client = kind(f"http://127.0.0.1:{server.server_port}", login=keyward.Token("benchmark"))
        print(f"{kind.__name__}.get: {min(measure(client) for _ in range(ROUNDS)) / CALLS * 1e6:.2f} µs")
    server.shutdown()
