"""Removes Kraft's variables from the stack in an event that a running job sends to Sentry, such as a message (N3)."""

from typing import Any

from kraft_log._hidden_locals import Owner, owner_of


def hide_running_frames(event: dict[str, Any], _hint: object) -> dict[str, Any]:
    """Process an event of a job's scope. The frames of an exception are empty already, but these still run."""
    __tracebackhide__ = True  # Sentry leaves this frame out
    from sentry_sdk import get_client, utils  # noqa: PLC0415 - no dependency

    options = get_client().options
    if options["attach_stacktrace"] and not event.keys() & {"type", "exception", "stacktrace", "threads"}:
        # Sentry would attach the stack itself, but only after all processors.
        event["threads"] = {"values": [{"stacktrace": utils.current_stacktrace(), "crashed": False, "current": True}]}
    shows_variables = options.get("include_local_variables", True)  # version 3 has applied its own option already
    for part in (*event.get("threads", {}).get("values", ()), *event.get("exception", {}).get("values", ())):
        owner: Owner = "application"
        for frame in (part.get("stacktrace") or {}).get("frames", ()):
            owner = owner_of(frame.get("module") or "", owner)
            if owner != "application" or shows_variables is False:
                frame.pop("vars", None)
    return event
