"""Runs the client that the argument names. Each yields the status, fields and body of its responses."""

import os
import sys
from pathlib import Path

BASE, KEY = os.environ["BASE"], os.environ["KEY"]
UPLOAD = Path(os.environ["UPLOAD"]).read_bytes()
BEARER = {"authorization": f"Bearer {KEY}"}


def cases():
    for line in Path(os.environ["CASES"]).read_text().splitlines():
        method, path, header = line.split()
        yield method, BASE + path, BEARER | dict([header.split(":")]), UPLOAD if method == "POST" else None


def with_urllib():
    import ssl
    from urllib.error import HTTPError
    from urllib.request import Request, urlopen

    context = ssl.create_default_context()
    for method, url, headers, body in cases():
        try:
            response = urlopen(Request(url, body, headers, method=method), context=context)
        except HTTPError as error:
            response = error
        yield response.status, response.headers.items(), response.read()


def with_urllib3():
    import urllib3

    for method, url, headers, body in cases():
        response = urllib3.request(method, url, headers=headers, body=body, retries=False, timeout=None)
        yield response.status, response.headers.items(), response.data


def with_requests():
    import requests

    session = requests.Session()
    for method, url, headers, body in cases():
        response = session.request(method, url, headers=headers, data=body)
        yield response.status_code, response.headers.items(), response.content


def with_httpx():
    import httpx

    client = httpx.Client(http2=True, timeout=None)
    for method, url, headers, body in cases():
        response = client.request(method, url, headers=headers, content=body)
        assert response.http_version == "HTTP/2"
        yield response.status_code, response.headers.items(), response.content


def in_aiohttp_session(responses):
    import asyncio

    import aiohttp

    async def collect():
        # By default, aiohttp takes no cookie from an IP address.
        async with aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True)) as session:
            return [response async for response in responses(session)]

    return asyncio.run(collect())


def with_aiohttp():
    async def responses(session):
        for method, url, headers, body in cases():
            async with session.request(method, url, headers=headers, data=body) as response:
                yield response.status, response.headers.items(), await response.read()

    return in_aiohttp_session(responses)


def with_stripe():
    import stripe

    stripe.api_key, stripe.api_base, stripe.ca_bundle_path = KEY, BASE, os.environ["TARGET_CA"]
    stripe.enable_telemetry = False
    for response in [stripe.Customer.create(name="Zoë", idempotency_key="1"), stripe.Customer.retrieve("cus_1")]:
        yield response.last_response.code, response.last_response.headers.items(), response.last_response.body
    try:
        stripe.Customer.retrieve("reflect", status=401)
    except stripe.StripeError as error:
        yield error.http_status, error.headers.items(), error.http_body


def retrieve_models(library, client):
    for model, status in [("ok", 200), ("reflect", 401), ("ok", 429)]:
        try:
            response = client.models.with_raw_response.retrieve(model, extra_query={"status": status}).http_response
        except library.APIStatusError as error:
            response = error.response
        yield response.status_code, response.headers.items(), response.content


def with_openai():
    import openai

    return retrieve_models(openai, openai.OpenAI(api_key=KEY, base_url=BASE, max_retries=0, timeout=None))


def with_anthropic():
    import anthropic

    return retrieve_models(anthropic, anthropic.Anthropic(auth_token=KEY, base_url=BASE, max_retries=0, timeout=None))


def with_grpcio():
    import grpc

    # The system's resolver finds `localhost` without asking a name server.
    os.environ["GRPC_DNS_RESOLVER"] = "native"
    with grpc.secure_channel(BASE.split("/")[2], grpc.ssl_channel_credentials()) as channel:
        for method, messages in [
            ("Mirror", [b"one"]),
            ("Mirror", [b"", UPLOAD * 20, b"key", b"last"]),
            ("Mirror", [b"one", b"fail"]),
            ("Mirror", [b"fail"]),
            ("Absent", []),
        ]:
            call, received = channel.stream_stream(f"/v1/{method}")(iter(messages), metadata=list(BEARER.items())), []
            try:
                received.extend(call)
            except grpc.RpcError:
                received.append(b"failed")
            trailers = [(name if name == "date" else f"trailer {name}", it) for name, it in call.trailing_metadata()]
            yield (call.code(), call.details()), [*call.initial_metadata(), *trailers], b"|".join(received)


def with_websockets():
    import ssl

    from websockets import ConnectionClosed, InvalidStatus
    from websockets.sync.client import connect

    url = BASE.replace("http", "ws", 1)
    options = {"additional_headers": BEARER, "max_size": None, "open_timeout": None, "ping_interval": None}
    if url.startswith("wss:"):
        # Two threads of this client share the connection, and can lose the request while TLS 1.3's tickets arrive.
        options["ssl"] = ssl.create_default_context()
        options["ssl"].maximum_version = ssl.TLSVersion.TLSv1_2
    with connect(url + "/socket", subprotocols=["chat"], **options) as socket:
        yield socket.response.status_code, socket.response.headers.raw_items(), ""
        for message in ["", "Zoë", UPLOAD * 300, ["in ", "fragments"], "key", "close"]:
            socket.ping(b"ping").wait()
            socket.send(message)
            try:
                received = socket.recv()
                yield type(received), [], received
            except ConnectionClosed as closed:
                yield closed.rcvd.code, [], closed.rcvd.reason
    try:
        with connect(url + "/refused", **options):
            pass
    except InvalidStatus as error:
        yield error.response.status_code, error.response.headers.raw_items(), error.response.body


def with_aiohttp_socket():
    async def responses(session):
        async with session.ws_connect(BASE + "/socket", headers=BEARER, protocols=["chat"], compress=15) as socket:
            for text in ["Zoë", "key", "close"]:
                await socket.send_str(text)
                message = await socket.receive()
                yield message.type, [("reason", message.extra)], str(message.data)

    return in_aiohttp_session(responses)


def until_closed():
    from websockets import ConnectionClosed
    from websockets.sync.client import connect

    with connect(BASE + "/socket", additional_headers=BEARER, subprotocols=["chat"], open_timeout=None) as socket:
        print("open", flush=True)
        try:
            socket.recv()
        except ConnectionClosed as closed:
            print(closed.rcvd.code, closed.rcvd.reason, flush=True)
    return []


for number, (status, fields, body) in enumerate(globals()[sys.argv[1]]()):
    Path(f"{number}.head").write_text("".join(f"{name}: {value}\n" for name, value in [("status", status), *fields]))
    Path(f"{number}.body").write_bytes(body.encode() if isinstance(body, str) else body)
