"""The retry loop of all scenarios."""

import time


def eventually(what, condition, *, seconds=180, interval=0.2, retry_on=(AssertionError, OSError)):
    """Calls `condition` until it returns a true value, and returns that value.

    An exception in `retry_on` counts as false. By default, these are failed assertions, failed
    commands and network errors. After `seconds`, raises an `AssertionError` that names `what`.
    """
    deadline = time.monotonic() + seconds
    while True:
        error = None
        try:
            if value := condition():
                return value
        except retry_on as raised:
            error = raised
        if time.monotonic() >= deadline:
            raise AssertionError(f"not within {seconds} s: {what}") from error
        time.sleep(interval)
