"""`python -m unittest` without the interpreter's shutdown, which can crash in OpenSSL while server threads still use it."""

import atexit
import os
import sys
import unittest

status = 1


@atexit.register  # The first to be registered runs last, after the tests' own cleanup.
def end():
    sys.stdout.flush()
    os._exit(status)


if unittest.main(module=None, exit=False).result.wasSuccessful():
    status = 0
