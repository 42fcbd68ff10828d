#!/usr/bin/env python3
"""slow_flushes.py MICROSECONDS COMMAND...: runs a command whose fsync and fdatasync calls each take that much longer.

strace can inject the same delay, but even with --seccomp-bpf it stops a thread at every system call until the thread's
first flush. That slows the threads that only use the network. This needs Linux 5.8 and libseccomp 2.5.
"""

import ctypes
import os
import select
import struct
import sys
import time
from collections import deque

ALLOW = 0x7FFF0000
NOTIFY = 0x7FC00000
CONTINUE = 1
REQUEST_BYTES_MAX = 256

seccomp = ctypes.CDLL("libseccomp.so.2")
seccomp.seccomp_init.restype = ctypes.c_void_p


def check(result: int) -> int:
    if result < 0:
        sys.exit(f"flushes cannot be intercepted: {os.strerror(-result)}")
    return result


def intercept_flushes() -> int:
    """Makes each flush of this process wait for a response on the returned descriptor."""
    rules = ctypes.c_void_p(seccomp.seccomp_init(ALLOW))
    for name in (b"fsync", b"fdatasync"):
        check(seccomp.seccomp_rule_add_array(rules, NOTIFY, seccomp.seccomp_syscall_resolve_name(name), 0, None))
    check(seccomp.seccomp_load(rules))
    return check(seccomp.seccomp_notify_fd(rules))


def delay_flushes(listener: int, seconds: float) -> None:
    """Lets each flush continue after the delay, until the command has ended."""
    waiting: deque[tuple[float, bytes]] = deque()
    # Some builds of Python lack `os.pidfd_open`. Its number is the same on x86 and Arm.
    command = ctypes.CDLL(None).syscall(434, os.getppid(), 0)
    while True:
        timeout = max(0, waiting[0][0] - time.monotonic()) if waiting else None
        ready, _, _ = select.select([listener, command], [], [], timeout)
        if command in ready:
            return
        # Both calls fail if a signal has interrupted the flush, which then starts again.
        request = ctypes.create_string_buffer(REQUEST_BYTES_MAX)
        if ready and seccomp.seccomp_notify_receive(listener, request) == 0:
            waiting.append((time.monotonic() + seconds, request.raw[:8]))
        while waiting and waiting[0][0] <= time.monotonic():
            _, request_id = waiting.popleft()
            seccomp.seccomp_notify_respond(listener, struct.pack("8sqiI", request_id, 0, 0, CONTINUE))


def main() -> None:
    if len(sys.argv) < 3 or not sys.argv[1].isdigit():
        sys.exit(__doc__)
    listener = intercept_flushes()
    if os.fork() == 0:
        delay_flushes(listener, int(sys.argv[1]) / 1e6)
    else:
        os.execvp(sys.argv[2], sys.argv[2:])


if __name__ == "__main__":
    main()
