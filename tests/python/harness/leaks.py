"""Finds a marked text in everything that an error report could take from an exception."""

import traceback
from collections.abc import Mapping


def chain_of(error):
    """Return the exception with all its causes, contexts and members, also those that a traceback leaves out."""
    found = [error]
    for current in found:
        linked = (current.__cause__, current.__context__, *getattr(current, "exceptions", ()))
        found += [other for other in linked if other is not None and not any(other is known for known in found)]
    return found


def shown(value, depth=5):
    """Return a value's `repr`, and that of its items, since Sentry ignores the `repr` of a tuple or a mapping."""
    items = ()
    if depth and isinstance(value, Mapping):
        items = list(value.values())
    elif depth and isinstance(value, list | tuple | set):
        items = value
    elif isinstance(value, memoryview):
        items = [value.tobytes()]
    try:
        own = repr(value)
    except AttributeError:  # its constructor has failed
        own = ""
    return " ".join([own, *(shown(item, depth - 1) for item in items)])


def places_of(marks, error):
    """Return where the exception's chain has one of these texts: `message`, or the `module:function` of a frame."""
    texts = []
    for current in chain_of(error):
        texts.append(("message", "".join(traceback.format_exception_only(current))))
        texts += [
            (f"{frame.f_globals['__name__']}:{frame.f_code.co_name}", shown(dict(frame.f_locals)))
            for frame, _ in traceback.walk_tb(current.__traceback__)
        ]
    return {place for place, text in texts if any(mark in text for mark in marks)}
