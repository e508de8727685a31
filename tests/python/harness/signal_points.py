"""Raises an exception at each point where Python may run a signal handler."""

import itertools
import sys


def interrupt(action, number):
    """Raise in `action` at the point with this number where Python may run a signal handler. False if there is none."""
    points = itertools.count(1)

    def profile(_, event, function):
        # From 3.15 on, the profiler still reports the return of a lock's `__enter__`, but no handler runs there.
        if sys.version_info >= (3, 15) and event == "c_return" and function.__name__ == "__enter__":
            return
        if event in ("call", "c_return") and next(points) == number:
            raise KeyboardInterrupt

    try:
        sys.setprofile(profile)
        action()
    except KeyboardInterrupt:
        return True
    finally:
        sys.setprofile(None)
    return next(points) > number
