"""The client of Keyward, with a cache that survives an outage and never outlives a revocation.

from keyward import Client

secrets = Client()
password = secrets.get("secret/prod/app/db#password").reveal()
"""

from ._async_client import AsyncClient, AsyncGrant, AsyncLease
from ._base import Watch
from ._client import Client, Grant, Lease
from ._core import CanaryOutcome
from ._errors import (
    ConfigurationError,
    ConflictError,
    DeniedError,
    Finding,
    InvalidError,
    KeywardError,
    NotFoundError,
    UnauthenticatedError,
    UnavailableError,
)
from ._login import AppRole, Jwt, Kubernetes, Login, Token
from ._messages import Answer
from ._secret import Credentials, Secret
from ._settings import VERSION
from ._time import Clock

__version__ = VERSION

__all__ = [
    "Answer",
    "AppRole",
    "AsyncClient",
    "AsyncGrant",
    "AsyncLease",
    "CanaryOutcome",
    "Client",
    "Clock",
    "ConfigurationError",
    "ConflictError",
    "Credentials",
    "DeniedError",
    "Finding",
    "Grant",
    "InvalidError",
    "Jwt",
    "KeywardError",
    "Kubernetes",
    "Lease",
    "Login",
    "NotFoundError",
    "Secret",
    "Token",
    "UnauthenticatedError",
    "UnavailableError",
    "Watch",
]
