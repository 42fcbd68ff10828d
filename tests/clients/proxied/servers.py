"""Servers behind TLS for the tests of `keyward run -use`. Each prints its port, and ends with its standard input.

servers.py CERT KEY git ROOT    `git http-backend` for the repositories in ROOT; the password is in GIT_PASSWORD
servers.py CERT KEY tcp PORT    passes connections on to PORT
"""

import base64
import http.server
import os
import selectors
import socket
import socketserver
import ssl
import subprocess
import sys
import threading

CERT, KEY, KIND, ARGUMENT = sys.argv[1:]


class Git(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        body = self.body()
        scheme, _, encoded = self.headers.get("Authorization", "").partition(" ")
        user, _, password = base64.b64decode(encoded if scheme == "Basic" else "").decode().partition(":")
        if password != os.environ["GIT_PASSWORD"]:
            return self.respond(401, [("WWW-Authenticate", 'Basic realm="git"')], b"")
        path, _, query = self.path.partition("?")
        variables = {
            "PATH": os.environ["PATH"],
            "GIT_PROJECT_ROOT": ARGUMENT,
            "GIT_HTTP_EXPORT_ALL": "1",
            "GIT_PROTOCOL": self.headers.get("Git-Protocol", ""),
            "REMOTE_USER": user,
            "REQUEST_METHOD": self.command,
            "PATH_INFO": path,
            "QUERY_STRING": query,
            "CONTENT_TYPE": self.headers.get("Content-Type", ""),
            "CONTENT_LENGTH": str(len(body)),
            "HTTP_CONTENT_ENCODING": self.headers.get("Content-Encoding", ""),
        }
        output = subprocess.run(["git", "http-backend"], input=body, env=variables, stdout=subprocess.PIPE).stdout
        head, _, content = output.partition(b"\r\n\r\n")
        headers = dict(line.split(": ", 1) for line in head.decode().split("\r\n"))
        headers.pop("Content-Length", None)
        self.respond(int(headers.pop("Status", "200")[:3]), headers.items(), content)

    do_POST = do_GET

    def body(self):
        if self.headers.get("Transfer-Encoding") != "chunked":
            return self.rfile.read(int(self.headers.get("Content-Length", 0)))
        chunks = []
        while size := int(self.rfile.readline(), 16):
            chunks.append(self.rfile.read(size))
            self.rfile.readline()
        self.rfile.readline()
        return b"".join(chunks)

    def respond(self, status, headers, content):
        self.send_response(status)
        for name, value in [*headers, ("Content-Length", len(content))]:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, *_):
        pass


class Tcp(socketserver.BaseRequestHandler):
    def handle(self):
        with socket.create_connection(("127.0.0.1", int(ARGUMENT))) as store, selectors.DefaultSelector() as selector:
            selector.register(self.request, selectors.EVENT_READ, store)
            selector.register(store, selectors.EVENT_READ, self.request)
            while True:
                for source, _ in selector.select():
                    # More than a TLS record, so that none stays buffered.
                    if not (data := source.fileobj.recv(1 << 16)):
                        return
                    source.data.sendall(data)


context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(CERT, KEY)
server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), {"git": Git, "tcp": Tcp}[KIND])
server.socket = context.wrap_socket(server.socket, server_side=True)
threading.Thread(target=server.serve_forever, daemon=True).start()
print(server.server_port, flush=True)
sys.stdin.read()
