"""Answers each request with the database user that served it. Run it with `gunicorn app:application`."""

import os
from collections.abc import Callable

from sqlalchemy import text

from keyward import Client
from keyward.sqlalchemy import create_engine

role = os.environ.get("LEASE_ROLE")

secrets = Client()
credentials = secrets.lease(role).credentials if role else secrets.credentials("database/static-creds/web")
engine = create_engine(os.environ["DATABASE_URL"], credentials)


def application(_request: object, start_response: Callable[..., object]) -> list[bytes]:
    with engine.connect() as connection:
        user: str = connection.execute(text("SELECT session_user")).scalar_one()

    start_response("200 OK", [("Content-Type", "text/plain")])
    return [user.encode()]
