"""Matches names against a client's regular expression, which has RE2's syntax as in Kafka.

RE2 takes linear time and releases the GIL while it matches. With Python's `re`, a single pattern could block the node.
RE2 is installed with Kraft only on the platforms for which it has wheels.
"""

import time
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Final

from runtime.background.client_threads import in_thread
from wire.errors import ErrorCode, RefusedError

PATTERN_LENGTH_MAX: Final = 768
"""The most characters in a pattern.

RE2 holds the GIL while it parses, for about 0.1 ms a character with the worst patterns. The limit still has to allow
for consumers, which join all their patterns into one.
"""
MEMORY_BYTES_MAX: Final = 256 * 1024
"""The most memory for a compiled pattern. It also bounds the time to compile, and to match a character of a name."""
STEP_CPU_S: Final = 0.02
"""The CPU time of one step of matching. Between steps the thread is free for other work, and a request can end."""
TOTAL_CPU_S: Final = 5.0

Matcher = Callable[[bytes], object]


async def matching_names(pattern: str, names: Iterable[str]) -> set[str]:
    """Return the names that the pattern matches from their first to their last character.

    `names` is iterated in a thread. Raise RefusedError(INVALID_REGULAR_EXPRESSION) if the pattern is invalid or too
    costly, or if RE2 is not installed.
    """
    matches = await in_thread(partial(_compile, pattern))
    rest = iter(names)
    found = set[str]()
    cpu_s = 0.0
    while (step_s := await in_thread(partial(_match_some, matches, rest, found))) is not None:
        cpu_s += step_s
        if cpu_s > TOTAL_CPU_S:
            raise _invalid(f"the pattern takes more than {TOTAL_CPU_S:g} s for all names: use a simpler one")
    return found


def _match_some(matches: Matcher, names: Iterator[str], found: set[str]) -> float | None:
    """Match names for one step, and add the matches to `found`. Return the step's CPU seconds, or None when done."""
    began_s = time.thread_time()
    for name in names:
        if matches(name.encode()):
            found.add(name)
        if (step_s := time.thread_time() - began_s) >= STEP_CPU_S:
            return step_s
    return None


def _compile(pattern: str) -> Matcher:
    if len(pattern) > PATTERN_LENGTH_MAX:
        raise _invalid(f"a pattern may have {PATTERN_LENGTH_MAX} characters: use a shorter one")
    try:
        import re2  # noqa: PLC0415 - it may be missing
    except ImportError:
        raise _invalid("patterns need RE2: run `pip install google-re2` where the node is installed") from None
    options = re2.Options()
    options.max_mem = MEMORY_BYTES_MAX
    options.never_capture = True
    options.log_errors = False
    try:
        matches: Matcher = re2.compile(pattern.encode(), options).fullmatch
    except re2.error:
        raise _invalid("the pattern is not in RE2's syntax, or repeats too much: use a simpler one") from None
    return matches


def _invalid(message: str) -> RefusedError:
    return RefusedError(ErrorCode.INVALID_REGULAR_EXPRESSION, message)
