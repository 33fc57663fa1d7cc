"""Waiting for a fact, for all Python scripts of the tests. Each of their folders has a link to this file."""

import time


def poll(what, attempt, seconds, *, pause, failure=AssertionError, retried=(), accepts=bool):
    """Returns the first result of `attempt` that is accepted, or raises `failure` after `seconds`.

    The exceptions in `retried` count as failed attempts.
    """
    deadline = time.monotonic() + seconds
    while True:
        try:
            result = attempt()
            if accepts(result):
                return result
            reason = f"the last attempt returned {result!r}"
        except retried as error:
            reason = str(error)
        if time.monotonic() >= deadline:
            raise failure(f"timed out after {seconds} s waiting until {what}: {reason}")
        time.sleep(pause)
