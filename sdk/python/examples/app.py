"""Reads the database password for each line of input, and prints its version."""

import sys

from keyward import Client, KeywardError

with Client() as secrets:
    for _ in sys.stdin:
        try:
            password = secrets.get("secret/prod/app/db#password")
        except KeywardError as error:
            print(f"error {error.kind}", flush=True)
        else:
            # A real application would connect with password.reveal().
            print(f"version {password.version}{' (stale)' if password.stale else ''}", flush=True)
