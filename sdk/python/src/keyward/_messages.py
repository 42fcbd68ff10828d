"""The requests of the operations, and the parsers of their responses."""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING, Any, NamedTuple

from . import _json, _reference
from ._errors import ConfigurationError
from ._login import is_header_value
from ._reference import Reference
from ._secret import Hidden, Secret
from ._transport import Repeat, Request

if TYPE_CHECKING:
    from ._dpop import Signer

_EXECUTE_MILLISECONDS_MAX = 60_000


class Read(NamedTuple):
    """A value and the server's bounds for caching it, in seconds."""

    secret: Secret
    ttl: int | None
    max_stale: int | None


class IssuedGrant(NamedTuple):
    id: str
    handle: Hidden[str]
    reference: Reference
    thumbprint: str | None
    expires_at: datetime | None
    signer: Signer


class LeaseTerm(NamedTuple):
    """The remaining seconds of a lease, and whether a renewal can add to them."""

    ttl: int
    extendable: bool


class IssuedLease(NamedTuple):
    id: str
    secret: Secret
    term: LeaseTerm


@dataclass(frozen=True)
class Answer:
    """The answer of a call with a secret.

    Attributes:
        status: The status of the destination; None for a dry run and for connectors without one.
        headers: The headers that the request asked for.
        body: The body, as `document["body_encoding"]` says.
        document: The whole response of the server.
    """

    status: int | None
    headers: dict[str, list[str]] = field(repr=False)
    body: Any = field(repr=False)
    document: dict[str, Any] = field(repr=False)


def _secret(uri: str, document: Any) -> Secret:
    fields = {key: value if isinstance(value, str) else _json.text(value) for key, value in document["data"].items()}
    version = document.get("version")
    if isinstance(version, str) and re.fullmatch("[0-9]{1,19}", version):
        version = int(version)
    return Secret(uri, _json.whole_number(version), fields)


def _identifier(value: object) -> str:
    """Checks an id that becomes part of a path."""
    return _json.required(re.fullmatch(r"[\w-]+", _json.required(_json.string(value)), re.ASCII))[0]


def _time(value: object) -> datetime | None:
    return datetime.fromisoformat(value) if isinstance(value, str) else None


def _bound(value: object) -> int | None:
    """An invalid bound must not count as none."""
    return None if value is None else _json.required(_json.whole_number(value))


def _acknowledged(body: bytes) -> None:
    if body and not isinstance(_json.parse(body), dict):
        raise ValueError


def _number(name: str, value: int | None) -> int | None:
    if value is not None and _json.whole_number(value) is None:
        raise ConfigurationError(f"{name} is a whole number")
    return value


def _accepted(force: Sequence[str]) -> list[str]:
    names = list(force) if isinstance(force, Sequence) and not isinstance(force, str) else None
    if names is None or not all(isinstance(name, str) and re.fullmatch("[a-z0-9-]+", name) for name in names):
        raise ConfigurationError("force is a list of kinds of harm and of the ids of findings")
    return names


def read(reference: Reference, purpose: str | None) -> Request[Read]:
    def parse(body: bytes) -> Read:
        document = _json.parse(body)
        _json.required(_json.string(document["uri"]))
        guidance = document.get("cache") or {}
        bounds = (_bound(guidance.get(name)) for name in ("ttl_seconds", "max_stale_seconds"))
        return Read(_secret(reference.uri, document), *bounds)

    body = _json.encode(_json.without_none(uri=reference.uri, purpose=purpose))
    return Request(f"cannot read {reference.uri}", "POST", "secrets/read", parse, body)


def is_kv2(mount: str) -> Request[bool]:
    def parse(body: bytes) -> bool:
        return (_json.parse(body)["data"].get("options") or {}).get("version") == "2"

    return Request(f"cannot look up the mount {mount}", "GET", f"sys/internal/ui/mounts/{mount}", parse)


def put(
    reference: Reference, data: Hidden[Mapping[str, object]], cas: int | None, force: Sequence[str]
) -> Request[int]:
    def parse(body: bytes) -> int:
        return _json.required(_json.whole_number(_json.parse(body)["data"]["version"]))

    if not isinstance(data.reveal(), Mapping):
        raise ConfigurationError("the data of a secret is a mapping")
    options = None if _number("cas", cas) is None else {"cas": cas}
    body = _json.encode(_json.without_none(data=data.reveal(), options=options))
    action, path = f"cannot write {reference.uri}", reference.vault_path("data")
    headers = {"Keyward-Guard": "true"}
    if accepted := _accepted(force):
        headers["Keyward-Force"] = ",".join(accepted)
    if cas is not None:
        headers["Keyward-Stated-Version"] = "true"
    return Request(action, "POST", path, parse, body, Repeat.WITH_KEY, headers, changes=reference.location)


def set_alias(
    reference: Reference, alias: str, version: int, expected: int | None, force: Sequence[str]
) -> Request[None]:
    members = {"version": _number("version", version), "expected_previous_version": _number("expected", expected)}
    body = _json.encode({"alias": alias, **members, **_json.without_none(force=_accepted(force) or None)})
    action, path = f"cannot move an alias of {reference.uri}", reference.vault_path("aliases")
    return Request(action, "POST", path, _acknowledged, body, Repeat.WITH_KEY, changes=reference.location)


def aliases(reference: Reference) -> Request[dict[str, int]]:
    def parse(body: bytes) -> dict[str, int]:
        found = _json.parse(body)["data"]["aliases"].items()
        return {name: _json.required(_json.whole_number(version)) for name, version in found if version is not None}

    return Request(f"cannot list the aliases of {reference.uri}", "GET", reference.vault_path("aliases"), parse)


def issue_grant(reference: Reference, terms: Mapping[str, object], signer: Signer) -> Request[IssuedGrant]:
    def parse(body: bytes) -> IssuedGrant:
        document = _json.parse(body)
        handle = _json.required(_json.string(document["handle"]))
        if not is_header_value(handle):
            raise ValueError
        thumbprint, expires_at = _json.string((document.get("cnf") or {}).get("jkt")), _time(document.get("expires_at"))
        return IssuedGrant(_identifier(document["grant_id"]), Hidden(handle), reference, thumbprint, expires_at, signer)

    action, body = f"cannot get a grant for {reference.uri}", _json.encode({"uri": reference.uri, **terms})
    return Request(action, "POST", "grants", parse, body, Repeat.WITH_KEY, signer=signer)


def use_grant(grant: IssuedGrant) -> Request[Read]:
    request, handle = read(grant.reference, None), grant.handle.reveal()
    request.repeat, request.signer = Repeat.IF_NOT_SENT, grant.signer
    request.headers, request.concealed = {"Keyward-Grant": handle}, (handle,)
    return request


def revoke_grant(grant: IssuedGrant) -> Request[None]:
    return Request(f"cannot revoke the grant {grant.id}", "DELETE", f"grants/{grant.id}", _acknowledged)


def execute(call: Hidden[Mapping[str, Any]], grants: Mapping[str, IssuedGrant], purpose: str | None) -> Request[Answer]:
    def parse(body: bytes) -> Answer:
        document = json.loads(body)
        if "execution_id" not in document.keys() and "would_permit" not in document:  # noqa: SIM118  # Only an object.
            raise ValueError
        status = _json.whole_number(document.get("status"))
        return Answer(status, document.get("headers") or {}, document.get("body"), document)

    try:
        members = dict(call.reveal())
        slots = members["slots"].items()
        members["slots"] = {name: {**slot, "uri": _reference.parse(slot["uri"]).uri} for name, slot in slots}
        target = _reference.parse(members["capture"]["to"]) if members.get("capture") else None
    except LookupError, TypeError, ValueError, AttributeError:
        form = '"slots": {NAME: {"uri": REFERENCE}}, and a "capture" has "to": REFERENCE'
        raise ConfigurationError(f"a request is a mapping with {form}") from None
    if target:
        members["capture"] = {**members["capture"], "to": target.uri}
    handles = {slot: grant.handle.reveal() for slot, grant in grants.items()}
    if handles:
        # Each has its own purpose.
        members["grants"] = handles
    elif purpose:
        members.setdefault("purpose", purpose)
    return Request(
        "the call failed",
        "POST",
        "execute",
        parse,
        _json.encode(members),
        Repeat.IF_NOT_SENT,
        concealed=tuple(handles.values()),
        signer=next((grant.signer for grant in grants.values()), None),
        extra_seconds=min(_json.whole_number(members.get("timeout_ms")) or 0, _EXECUTE_MILLISECONDS_MAX) / 1000,
        changes=target.location if target else None,
    )


def _lease_term(document: Any) -> LeaseTerm:
    end, limit = _time(document.get("expires_at")), _time(document.get("max_expires_at"))
    at_limit = end is not None and limit is not None and end >= limit
    ttl = _json.required(_json.whole_number(document["ttl_seconds"]))
    return LeaseTerm(ttl, document.get("renewable") is True and not at_limit)


def issue_lease(role: Reference, purpose: str | None, ttl: int | None) -> Request[IssuedLease]:
    def parse(body: bytes) -> IssuedLease:
        document = _json.parse(body)
        return IssuedLease(_identifier(document["lease_id"]), _secret(role.uri, document), _lease_term(document))

    body = _json.encode(_json.without_none(uri=role.uri, purpose=purpose, ttl_seconds=_number("ttl_seconds", ttl)))
    return Request(f"cannot get a lease of {role.uri}", "POST", "leases", parse, body, Repeat.WITH_KEY)


def renew_lease(lease_id: str, ttl: int | None) -> Request[LeaseTerm]:
    action, body = f"cannot renew the lease {lease_id}", _json.encode(_json.without_none(ttl_seconds=ttl))
    return Request(action, "POST", f"leases/{lease_id}/renew", lambda body: _lease_term(_json.parse(body)), body)


def revoke_lease(lease_id: str) -> Request[None]:
    return Request(f"cannot revoke the lease {lease_id}", "POST", f"leases/{lease_id}/revoke", _acknowledged, b"{}")


def canary_report(reference: Reference, purpose: str | None, *, passed: bool) -> Request[None]:
    body = _json.encode(
        _json.without_none(uri=reference.secret, ok=int(passed), errors=int(not passed), purpose=purpose)
    )
    action = f"cannot report on the canary of {reference.secret}"
    return Request(action, "POST", "rotations/latest/report", _acknowledged, body, Repeat.WITH_KEY)


def client_report(report: Mapping[str, object]) -> Request[None]:
    return Request("cannot send the report", "POST", "sdk/report", _acknowledged, _json.encode(report))
