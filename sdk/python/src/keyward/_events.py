"""The effect of events on the cache."""

from typing import Any

from . import _json, _reference
from ._cache import Cache
from ._entry import Entry
from ._errors import KeywardError, capture

# The aliases that change with another.
_FOLLOWERS = {
    "current": ("previous", "next-or-current", "previous-or-current"),
    "next": ("next-or-current",),
    "previous": ("previous-or-current",),
}


def apply(cache: Cache, kind: str, data: dict[str, Any]) -> None:
    uri = _json.string(data.get("uri"))
    secret = capture(lambda: _reference.parse(uri or ""))
    keeps_rights = kind in ("policy_activated", "rights_changed") and data.get("revalidate") is True
    if kind == "resync" or keeps_rights:
        cache.expire()
    elif kind == "policy_activated" or (kind == "rights_changed" and isinstance(secret, KeywardError)):
        cache.purge()
    elif not isinstance(secret, KeywardError):
        _apply_to_secret(cache, kind, data, secret)


def _apply_to_secret(cache: Cache, kind: str, data: dict[str, Any], secret: _reference.Reference) -> None:
    locations = [secret.location]
    if secret.scheme.endswith("+db"):
        locations.append("/static-creds/".join(secret.location.rsplit("/", 1)))

    def is_of_secret(entry: Entry) -> bool:
        return any(map(entry.reference.names, locations))

    def follows_an_alias(entry: Entry) -> bool:
        return is_of_secret(entry) and entry.reference.alias is not None

    if kind in ("version_disabled", "secret_deleted", "version_destroyed"):
        cache.purge(is_of_secret, _json.whole_number(data.get("version")))
    elif kind in ("secret_destroyed", "rights_changed"):
        cache.purge(is_of_secret)
    elif kind == "version_created":
        cache.expire(follows_an_alias)
    elif kind == "alias_moved":
        alias = _json.string(data.get("alias"))
        moved = (alias, *_FOLLOWERS.get(alias or "", ()))
        cache.purge(lambda entry: follows_an_alias(entry) and (alias is None or entry.reference.alias in moved))
