"""Error responses of the server."""

import re
from collections.abc import Iterable

from . import _json
from ._errors import (
    ConflictError,
    DeniedError,
    Finding,
    InvalidError,
    KeywardError,
    NotFoundError,
    UnauthenticatedError,
    UnavailableError,
)
from ._http import Response

_TEXT_LENGTH_MAX = 1000
_RETRY_AFTER_SECONDS_MAX = 300
# Vault, OpenBao and Keyward 0.22 send no `Keyward-Code`. A row has the status, the start of a message, the code and the
# cause.
_WORDS = (
    (400, "check-and-set parameter did not match", "CAS_MISMATCH", None),
    (400, "alias does not point to the expected version", "ALIAS_CAS_MISMATCH", None),
    (403, "invalid token", "INVALID_TOKEN", None),
    (503, "Vault is sealed", "SEALED", None),
    (503, "it is not known whether", None, "OUTCOME_UNKNOWN"),
    (503, "the store did not confirm", None, "STORE_UNCONFIRMED"),
)
_BY_STATUS: dict[int, type[KeywardError]] = {
    401: UnauthenticatedError,
    403: DeniedError,
    404: NotFoundError,
    408: UnavailableError,
    409: ConflictError,
    410: NotFoundError,
    429: UnavailableError,
    501: InvalidError,
}


class Refusal:
    """A response that is no success, as an error and the facts that decide about a retry."""

    def __init__(self, response: Response, action: str, concealed: Iterable[str]) -> None:
        """Reads the response. Texts in `concealed` are removed from it, in case a proxy quotes the request."""
        self._concealed = [text for text in concealed if text]
        self._status = status = response.status
        self._cause = response.headers.get("Keyward-Cause")
        document = _json.parse_object(response.body)
        is_problem = bool(_json.string(document.get("code")) and ("title" in document or "status" in document))
        errors = document.get("errors")
        self.is_document = status >= 300 and (
            is_problem or (isinstance(errors, list) and all(isinstance(each, str) for each in errors))
        )
        if not self.is_document:
            self._retryable = True
            message = f"{action}: the response with status {status} is not the expected JSON"
            self.error: KeywardError = UnavailableError(message, status=status, retry_after=_retry_after(response))
            return

        def member(name: str, header: str) -> str | None:
            return self._clean(document.get(name) or response.headers.get(header))

        texts = [document.get("title"), document.get("detail")] if is_problem else document["errors"]
        text = self._clean(": ".join(filter(None, map(_json.string, texts))))
        self._retryable = document.get("retryable") is not False
        code, hint = member("code", "Keyward-Code"), member("hint", "Keyward-Hint")
        if "Keyward-Code" not in response.headers:
            implied, self._cause = _implied(response, filter(None, map(_json.string, texts)))
            code = code or implied
        kind = _BY_STATUS.get(status, UnavailableError if status >= 500 else InvalidError)
        if code == "INVALID_TOKEN":
            kind = UnauthenticatedError
        elif code in ("CAS_MISMATCH", "ALIAS_CAS_MISMATCH"):
            kind = ConflictError
        summary = f"{action}: {text or 'refused'} ({status}{f' {code}' if code else ''})"
        self.error = kind(
            f"{summary}; hint: {hint}" if hint else summary,
            status=status,
            code=code,
            hint=hint,
            request_id=member("request_id", "X-Request-Id"),
            decision_id=member("decision_id", "Keyward-Decision"),
            findings=self._findings(document.get("findings")),
            retry_after=_retry_after(response),
        )

    def _findings(self, listed: object) -> tuple[Finding, ...]:
        return tuple(
            Finding(
                kind=_json.string(each.get("kind")) or "other",
                text=self._clean(each.get("text")) or "",
                remedy=self._clean(each.get("remedy")),
                secret=_json.string(each.get("secret")),
                variable=_json.string(each.get("variable")),
                id=_json.string(each.get("id")),
            )
            for each in (listed if isinstance(listed, list) else ())
            if isinstance(each, dict)
        )

    def _clean(self, value: object) -> str | None:
        if not isinstance(value, str):
            return None
        for text in self._concealed:
            # A short development token such as "root" would match ordinary words.
            if len(text) >= 8:
                value = value.replace(text, "<hidden>")
        return " ".join(re.sub(r"[\x00-\x1f\x7f-\x9f]", " ", value[:_TEXT_LENGTH_MAX]).split()) or None

    @property
    def rejects_token(self) -> bool:
        """Other 401s are about a grant, a proof or a second factor."""
        is_about_token = self.error.code in (None, "INVALID_TOKEN", "UNAUTHENTICATED")
        return isinstance(self.error, UnauthenticatedError) and is_about_token

    @property
    def forbids_retry(self) -> bool:
        """A write to an external store is not made safe by its key."""
        return self._status >= 500 and (not self._retryable or self._cause == "STORE_UNCONFIRMED")

    @property
    def changed_nothing(self) -> bool:
        """Whether a write certainly had no effect."""
        if self._status == 503 and self.is_document:
            return not self.forbids_retry and self._cause != "OUTCOME_UNKNOWN"
        return self.is_document and not (self.error.transient and self._status >= 500)


def _implied(response: Response, messages: Iterable[str]) -> tuple[str | None, str | None]:
    """Returns the code and the cause of a response that has no `Keyward-Code`."""
    # Only the challenge of RFC 9449 tells a refused proof from a refused token.
    if challenge := re.search("use_dpop_nonce|invalid_dpop_proof", response.headers.get("WWW-Authenticate", "")):
        return challenge[0].upper(), None
    errors = [error for message in messages for error in message.split("\n\t* ")]
    for status, start, code, cause in _WORDS:
        if status == response.status and any(error.startswith(start) for error in errors):
            return code, cause
    return None, None


def _retry_after(response: Response) -> float | None:
    text = response.headers.get("Retry-After", "").strip()
    return min(int(text), _RETRY_AFTER_SECONDS_MAX) if re.fullmatch("[0-9]{1,9}", text) else None
