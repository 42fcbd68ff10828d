"""The errors of the library."""

import copy
from collections.abc import Callable
from dataclasses import dataclass
from typing import ClassVar, Literal

Kind = Literal["configuration", "unavailable", "unauthenticated", "denied", "not_found", "conflict", "invalid"]


@dataclass(frozen=True)
class Finding:
    """One harm for which the server has refused a change. It holds no value.

    Attributes:
        kind: `drops`, `erases`, `in-use`, `exposes` or `breaks`. In `force`, it accepts all findings of this kind.
        text: What would be lost.
        remedy: The safe way.
        secret: The secret's path with its mount.
        variable: The variable, if the caller may know its name.
        id: In `force`, it accepts just this finding.
    """

    kind: str
    text: str
    remedy: str | None = None
    secret: str | None = None
    variable: str | None = None
    id: str | None = None


class KeywardError(Exception):
    """The base of all errors. None contains a value, a token or a request body.

    Attributes:
        kind: The class of the error as a string, the same in every Keyward library.
        status: The HTTP status, if the server answered.
        code: The server's stable code, such as `ACCESS_DENIED`.
        hint: The server's advice.
        request_id: The id of the audit record.
        decision_id: The id that `keyward authz explain` takes.
        findings: The harm for which the server has refused a change.
        retry_after: The seconds that the server asked to wait.
        outcome_unknown: True if the request may have taken effect.
    """

    kind: ClassVar[Kind]

    def __init__(
        self,
        message: str,
        *,
        status: int | None = None,
        code: str | None = None,
        hint: str | None = None,
        request_id: str | None = None,
        decision_id: str | None = None,
        findings: tuple[Finding, ...] = (),
        retry_after: float | None = None,
        outcome_unknown: bool = False,
    ) -> None:
        super().__init__(message)
        self.status = status
        self.code = code
        self.hint = hint
        self.request_id = request_id
        self.decision_id = decision_id
        self.findings = findings
        self.retry_after = retry_after
        self.outcome_unknown = outcome_unknown

    @property
    def transient(self) -> bool:
        """Whether the cause may pass without any change."""
        return self.kind == "unavailable"


class ConfigurationError(KeywardError):
    """A setting, argument or reference is invalid, or the client is closed."""

    kind = "configuration"


class UnavailableError(KeywardError):
    """No server gave a usable response."""

    kind = "unavailable"


class UnauthenticatedError(KeywardError):
    """The server rejected the login, token or grant."""

    kind = "unauthenticated"


class DeniedError(KeywardError):
    """Policy does not permit the request."""

    kind = "denied"


class NotFoundError(KeywardError):
    """The secret, version or key does not exist or is no longer readable."""

    kind = "not_found"


class ConflictError(KeywardError):
    """The state on the server is not the expected one, or the change would do harm."""

    kind = "conflict"


class InvalidError(KeywardError):
    """The server rejected the request for another reason."""

    kind = "invalid"


def closed_error() -> ConfigurationError:
    return ConfigurationError("the client is closed")


def unknown_outcome(error: KeywardError) -> UnavailableError:
    """Returns the error for a request that may have taken effect although it ended with `error`."""
    unknown = UnavailableError(f"the request may have taken effect: {error}")
    vars(unknown).update(vars(error), outcome_unknown=True)
    return unknown


def capture[T](function: Callable[[], T]) -> T | KeywardError:
    """Returns the result or the error of `function`.

    The error is a copy without traceback and context, because their frames hold values and tokens.
    """
    try:
        return function()
    except KeywardError as error:
        return copy.copy(error)
    except Exception as error:
        return UnavailableError(f"unexpected {type(error).__name__} in the client library")


def unwrap[T](outcome: T | KeywardError) -> T:
    """Returns the result, or raises a copy of the error, so that callers share no traceback."""
    if isinstance(outcome, KeywardError):
        raise copy.copy(outcome) from None
    return outcome
