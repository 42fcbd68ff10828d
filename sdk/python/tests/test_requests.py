import copy
import pickle
import time
import traceback

import pytest
from conftest import REFERENCE, TOKEN, URI, VALUE, problem, version, wait_for

import keyward

WRITE = "secret/data/prod/db"
WRITTEN = 200, {"data": {"version": 2}}
MOUNT = "sys/internal/ui/mounts/secret"
LOGIN = "auth/approle/login"
RENEWAL = "auth/token/renew-self"
APPROLE = keyward.AppRole("role", VALUE)


def auth(token, ttl):
    return 200, {"auth": {"client_token": token, "lease_duration": ttl, "renewable": True}}


def lease(name, **more):
    data = {"username": name, "password": VALUE}
    return 201, {"lease_id": name, "ttl_seconds": 90, "renewable": True, "data": data, **more}


def recorded(error):
    """Returns all that an error tracker would record of the library."""
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__) if frame.f_code.co_filename != __file__]
    assert error.__cause__ is error.__context__ is None
    return repr([error, vars(error), [frame.f_locals for frame in frames]])


def trickle(handler):
    handler.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 100000\r\n\r\n")
    while True:
        handler.wfile.write(b" ")
        time.sleep(0.01)


@pytest.mark.parametrize(
    "answer",
    [
        None,
        trickle,
        f"{VALUE}\r\n\r\n".encode(),
        f"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{VALUE}\r\n".encode(),
        f"HTTP/1.1 200 OK\r\nContent-Length: 999\r\n\r\n{VALUE}".encode(),
        b"HTTP/1.1 200 OK\r\nContent-Length: 16777217\r\n\r\n",
        (200, f'{{"data": "{VALUE}'.encode()),
        (200, VALUE.encode() + b"\xff"),
        (200, b"[" * 100_000),
        (200, {"data": VALUE}),
        version(1, cache={"ttl_seconds": -1, "max_stale_seconds": "0"}),
        (403, f"<html>{VALUE}</html>".encode()),
        (503, {"errors": [f"no route for {TOKEN}"]}),
    ],
    ids=lambda _: "",
)
def test_an_unusable_answer_is_unavailable_and_not_quoted(server, connect, caplog, answer):
    caplog.set_level("DEBUG")
    server.on("secrets/read", answer)
    with pytest.raises(keyward.UnavailableError) as raised:
        connect(timeout_seconds=0.2).get(REFERENCE)
    assert "must-not-show" not in recorded(raised.value) + caplog.text
    assert "unexpected" not in str(raised.value)


def test_a_write_accepts_kinds_of_harm_and_its_refusal_has_the_findings(server, connect):
    finding = {"kind": "in-use", "variable": "A", "text": "A is\nread", "id": "0a"}
    server.on(WRITE, (409, {"errors": ["refused"], "findings": [finding]}))
    client = connect()
    with pytest.raises(keyward.ConflictError) as raised:
        client.put("secret/prod/db", {"b": VALUE}, cas=1, force=["drops", "breaks"])
    assert raised.value.findings == (keyward.Finding("in-use", "A is read", variable="A", id="0a"),)
    headers = server.requests(WRITE)[0].headers
    assert [headers[f"Keyward-{name}"] for name in ("Guard", "Force", "Stated-Version")] == [
        "true",
        "drops,breaks",
        "true",
    ]

    for force in ("drops", True, ["drops\r\nOther: 1"]):
        with pytest.raises(keyward.ConfigurationError):
            client.put("secret/prod/db", {"b": VALUE}, force=force)


@pytest.mark.parametrize("data", [{"a": VALUE}, {"a": VALUE, "b": object()}, {"a": VALUE + "\ud800"}, VALUE], ids=repr)
def test_a_failed_write_does_not_keep_its_data(server, connect, data):
    server.on(WRITE, (400, {"errors": ["check-and-set parameter did not match the current version"]}))
    with pytest.raises((keyward.ConflictError, keyward.ConfigurationError)) as raised:
        connect().put("secret/prod/db", data, cas=1)
    assert "must-not-show" not in recorded(raised.value)
    assert vars(pickle.loads(pickle.dumps(raised.value))) == vars(raised.value)


@pytest.mark.parametrize(
    ("code", "message", "kind"),
    [
        ("CAS_MISMATCH", "other words", keyward.ConflictError),
        ("INVALID_FIELD", "check-and-set parameter did not match", keyward.InvalidError),
    ],
)
def test_the_code_of_an_error_counts_before_its_words(server, connect, code, message, kind):
    body = f'{{"errors": ["{message}"]}}'
    head = f"HTTP/1.1 400 X\r\nKeyward-Code: {code}\r\nContent-Length: {len(body)}\r\n\r\n"
    server.on(WRITE, (head + body).encode())
    with pytest.raises(kind) as raised:
        connect().put("secret/prod/db", {"a": "b"}, cas=1)
    assert raised.value.code == code


def test_nothing_prints_or_pickles_a_value(server, connect):
    server.on("leases", lease("ls_1"))
    client = connect()
    managed = client.lease("database/app")
    for thing in (client, client.get(REFERENCE), managed, managed.credentials(), APPROLE, keyward.Token(TOKEN)):
        slots = [getattr(thing, name) for kind in type(thing).__mro__ for name in getattr(kind, "__slots__", ())]
        assert "must-not-show" not in f"{thing} {thing!r} {slots}"
        assert copy.deepcopy(thing) is thing
        for serialize in (pickle.dumps, vars):
            with pytest.raises(TypeError):
                serialize(thing)


def test_numbers_keep_their_digits_and_text_its_characters(server, connect):
    fields = {"a": "1" * 5000, "b": "0.10000000000000000000001e400", "c": '{"ü":[-0,1.50,null,true]}', "d": '"🔑"'}
    data = ",".join(f'"{key}":{text}' for key, text in fields.items())
    server.on("secrets/read", (200, f'{{"uri":"{URI}","data":{{{data}}}}}'.encode()))
    secret = connect().get("secret/prod/db")
    assert {key: secret.field(key).reveal() for key in "abcd"} == fields | {"d": "🔑"}
    with pytest.raises(keyward.ConfigurationError, match="'a', 'b', 'c', 'd'"):
        secret.reveal()


def test_a_write_is_repeated_with_its_key(server, connect):
    server.on(WRITE, None, WRITTEN)
    assert connect(retry_seconds=5).put("secret/prod/db", {"a": "b"}) == 2
    first, second = (each.headers["Idempotency-Key"] for each in server.requests(WRITE))
    assert first == second


@pytest.mark.parametrize(
    ("answers", "attempts"),
    [
        ([None, problem(403, "ACCESS_DENIED")], 2),
        ([problem(503, "UNAVAILABLE", retryable=False)], 1),
        ([(503, {"errors": ["the store did not confirm the change (timeout): it may have been done"]})], 1),
        # The key would not count for the next token.
        ([None, problem(401, "INVALID_TOKEN"), WRITTEN], 2),
    ],
)
def test_a_write_without_proof_has_an_unknown_outcome(server, connect, answers, attempts):
    server.on(LOGIN, auth("s.1", 600), auth("s.2", 600))
    server.on(WRITE, *answers)
    with pytest.raises(keyward.UnavailableError) as raised:
        connect(login=APPROLE, retry_seconds=5).put("secret/prod/db", {"a": "b"})
    assert raised.value.outcome_unknown
    assert len(server.requests(WRITE)) == attempts


def test_a_call_is_not_repeated_after_a_lost_response(server, connect):
    server.on("execute", problem(503, "SEALED"), None)
    with pytest.raises(keyward.UnavailableError) as raised:
        connect(retry_seconds=5).execute({"slots": {"key": {"uri": REFERENCE}}})
    assert raised.value.outcome_unknown
    assert [each.body["slots"]["key"]["uri"] for each in server.requests("execute")] == [f"{URI}#password"] * 2


def test_a_token_is_renewed_through_a_failure_and_replaced_at_its_maximum(server, clock, connect):
    server.on(LOGIN, auth("s.1", 600), auth("s.2", 600))
    server.on(RENEWAL, None, auth("s.1", 600), auth("s.1", 200))
    client = connect(login=APPROLE)
    client.get(REFERENCE)
    token, began = client._core()._session.current, clock.monotonic
    assert 300 <= token.due.monotonic - began <= 400
    clock.advance(400)
    wait_for(lambda: clock.advance(0.05) or token.expires.monotonic > began + 600)
    assert len(server.requests(LOGIN)) == 1
    clock.advance(400)
    wait_for(lambda: len(server.requests(LOGIN)) == 2)
    assert len(server.requests(RENEWAL)) == 3


def test_refused_logins_are_spaced(server, clock, connect):
    server.on(LOGIN, (400, {"errors": ["invalid role or secret ID"]}), auth("s.1", 600))
    client = connect(login=APPROLE)
    for _ in range(20):
        with pytest.raises(keyward.UnauthenticatedError):
            client.get(REFERENCE)
    assert len(server.requests(LOGIN)) == 1
    clock.advance(2)
    assert client.get(REFERENCE).version == 1


def test_a_token_file_is_read_again_after_a_rejection(server, connect, tmp_path):
    (file := tmp_path / "token").write_text("\ufeffs.1\r\n", encoding="utf-8")
    server.on("secrets/read", lambda _: file.write_text("s.2") and problem(401, "INVALID_TOKEN"), version(1))
    assert connect(login=keyward.Token(file=file)).get(REFERENCE).version == 1
    assert [each.headers["X-Vault-Token"] for each in server.requests()] == ["s.1", "s.2"]


def test_a_lease_is_renewed_replaced_at_its_maximum_and_revoked(server, clock, connect):
    end = "2027-01-01T00:00:00.000Z"
    server.on("leases", None, problem(409, "ALREADY_DONE"), lease("ls_1"), lease("ls_2"))
    server.on("leases/ls_1/renew", lease("ls_1", expires_at=end, max_expires_at=end))
    client = connect(retry_seconds=5)
    managed = client.lease("database/app")
    clock.advance(60)
    wait_for(lambda: not managed._lease.accounts[-1].extendable)
    clock.advance(59)
    assert managed.credentials().username == "ls_1"
    clock.advance(1)
    wait_for(lambda: managed.credentials().username == "ls_2")
    assert not server.requests("leases/ls_1/revoke")
    client.close()
    assert server.requests("leases/ls_1/revoke")
    assert server.requests("leases/ls_2/revoke")


def test_a_revoked_lease_is_not_served_in_an_outage(server, connect):
    server.on("leases", lease("ls_1"), problem(503, "SEALED"))
    managed = connect().lease("database/app")
    server.emit("lease_revoked", lease_id="ls_1")
    wait_for(lambda: len(server.requests("leases")) > 1)
    with pytest.raises(keyward.UnavailableError):
        managed.credentials()


def test_closing_a_lease_fails_until_it_is_revoked(server, connect):
    server.on("leases", lease("ls_1"))
    server.on("leases/ls_1/revoke", problem(503, "SEALED"), problem(503, "SEALED"), (200, {"state": "revoked"}))
    client = connect()
    managed = client.lease("database/app")
    for _ in range(2):
        with pytest.raises(keyward.UnavailableError):
            managed.close()
    client.close()
    managed.close()
    assert len(server.requests("leases/ls_1/revoke")) == 3


def test_an_empty_page_does_not_confirm_a_change(server, connect):
    server.on("secret/aliases/a", (200, b""), (204, b""))
    client = connect()
    with pytest.raises(keyward.UnavailableError) as raised:
        client.set_alias("secret/a", "stable", 1, expected=None)
    assert raised.value.outcome_unknown
    client.set_alias("secret/a", "stable", 1, expected=None)


@pytest.mark.parametrize("options", [{"version": "1"}, None])
def test_nothing_is_sent_to_a_mount_of_another_kind(server, connect, options):
    server.on(MOUNT, (200, {"data": {"options": options}}))
    client = connect()
    for call in (
        lambda: client.put("secret/a", {}),
        lambda: client.set_alias("secret/a", "stable", 1, expected=None),
        lambda: client.aliases("secret/a"),
    ):
        with pytest.raises(keyward.InvalidError, match="`secret` is not a KV version 2 mount"):
            call()
    assert not [each for each in server.seen if each.path.startswith("secret/")]


def test_a_mount_is_looked_up_until_it_is_confirmed(server, connect):
    server.on(MOUNT, None, problem(403, "ACCESS_DENIED"), (200, {"data": {"options": {"version": "2"}}}))
    server.on(WRITE, WRITTEN)
    client = connect()
    with pytest.raises(keyward.UnavailableError) as raised:
        client.put("secret/prod/db", {})
    assert not raised.value.outcome_unknown
    assert [client.put("secret/prod/db", {}) for _ in range(3)] == [2, 2, 2]
    assert (len(server.requests(MOUNT)), len(server.requests(WRITE))) == (3, 3)


@pytest.mark.parametrize(
    ("answer", "is_alive"), [((200, {"data": {"ttl": 600}}), True), (problem(401, "INVALID_TOKEN"), False)]
)
def test_a_given_token_is_looked_up_again_at_its_end(server, clock, connect, answer, is_alive):
    """Another process may have renewed it. Otherwise each new lease would count as ended with the token."""
    server.on("auth/token/lookup-self", (200, {"data": {"ttl": 600}}), answer)
    client = connect()
    client.get(REFERENCE)
    session = client._core()._session
    wait_for(lambda: session.current.ttl and not session._maintaining)
    clock.advance(600)
    wait_for(lambda: len(server.requests("auth/token/lookup-self")) == 2 and not session._maintaining)
    assert (session.current.expires.monotonic > clock.monotonic) == is_alive


def test_a_write_with_an_unknown_outcome_keeps_the_value_for_the_outage(server, connect):
    server.on("secrets/read", version(1), problem(503, "UNAVAILABLE"))
    server.on(WRITE, None)
    client = connect()
    client.get(REFERENCE)
    with pytest.raises(keyward.UnavailableError):
        client.put("secret/prod/db", {})
    assert client.get(REFERENCE).stale


def test_the_read_after_a_conflict_has_the_current_version(server, connect):
    server.on("secrets/read", version(1), version(2))
    server.on(WRITE, (400, {"errors": ["check-and-set parameter did not match the current version"]}))
    client = connect()
    with pytest.raises(keyward.ConflictError):
        client.put("secret/prod/db", {}, cas=client.get(REFERENCE).version)
    wait_for(lambda: client.get(REFERENCE).version == 2)


def test_a_write_is_not_repeated_after_its_key_has_expired(server, clock, connect):
    server.on(WRITE, lambda _: clock.advance(600), WRITTEN)
    with pytest.raises(keyward.UnavailableError) as raised:
        connect(retry_seconds=5).put("secret/prod/db", {})
    assert raised.value.outcome_unknown
    assert len(server.requests(WRITE)) == 1


def test_tokens_that_are_rejected_at_once_pause_the_logins(server, clock, connect):
    server.on(LOGIN, auth("s.1", 600))
    server.on("secrets/read", problem(401, "INVALID_TOKEN"))
    client = connect(login=APPROLE, cache_ttl_seconds=0)
    for _ in range(10):
        with pytest.raises(keyward.UnauthenticatedError):
            client.get(REFERENCE)
    assert len(server.requests(LOGIN)) == 3
    server.on("secrets/read", version(1))
    clock.advance(2)
    assert client.get(REFERENCE).version == 1


def test_a_call_has_the_purpose_of_the_client_unless_it_has_its_own(server, connect):
    server.on("execute", (200, {"execution_id": "ex_1"}))
    client = connect(purpose="billing")
    client.execute({"slots": {}})
    client.execute({"slots": {}, "purpose": "refund"})
    assert [each.body["purpose"] for each in server.requests("execute")] == ["billing", "refund"]


def test_a_capture_takes_a_reference_and_purges_its_secret(server, connect):
    server.on("secrets/read", version(1), version(2))
    server.on("execute", (200, {"execution_id": "ex_1", "captured": {"version": 2}}))
    client = connect()
    client.get(REFERENCE)
    client.execute({"slots": {}, "capture": {"pointer": "/token", "to": REFERENCE}})
    assert server.requests("execute")[0].body["capture"] == {"pointer": "/token", "to": f"{URI}#password"}
    assert client.get(REFERENCE).version == 2
