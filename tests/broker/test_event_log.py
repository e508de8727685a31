"""The event log has one JSON object per line, with the node's id, also for events of libraries."""

import errno
import io
import json
import logging

import pytest
import structlog

from broker import event_log


@pytest.fixture
def lines() -> io.StringIO:
    stream = io.StringIO()
    before = logging.getLogger().handlers[:], logging.getLogger().level
    event_log.configure(node_id=7, level="info", log_format="auto", stream=stream)
    yield stream
    logging.getLogger().handlers[:], level = before
    logging.getLogger().setLevel(level)
    structlog.reset_defaults()


def test_an_event_that_a_full_disk_does_not_take_is_lost_and_fails_nothing(lines: io.StringIO) -> None:
    def no_space(_: str) -> int:
        raise OSError(errno.ENOSPC, "No space left on device")

    lines.write = no_space
    event_log.logger().error("lost")
    del lines.write
    event_log.logger().error("kept")
    assert json.loads(lines.getvalue())["event"] == "kept"


def log_in(password: str) -> None:
    raise ValueError(f"a bug with {len(password)} characters")


def test_errors_on_a_terminal_show_no_local_variables() -> None:
    """Of a login, for example: they are passwords."""
    stream = io.StringIO()
    before = logging.getLogger().handlers[:]
    event_log.configure(node_id=7, level="info", log_format="console", stream=stream)
    try:
        log_in("neddih"[::-1])
    except ValueError as error:
        event_log.logger().error("request failed", exc_info=error)
    finally:
        logging.getLogger().handlers[:] = before
        structlog.reset_defaults()
    assert "in log_in" in stream.getvalue()
    assert "hidden" not in stream.getvalue()


def test_every_line_is_json_and_names_the_node(lines: io.StringIO) -> None:
    event_log.logger(topic="pay").info("leading", partition=3)
    event_log.logger().debug("too much detail")
    [line] = lines.getvalue().splitlines()
    event = json.loads(line)
    assert {"node_id": 7, "event": "leading", "topic": "pay", "partition": 3, "level": "info"}.items() <= event.items()
    assert event["timestamp"].endswith("Z")


def test_a_librarys_event_has_the_same_form(lines: io.StringIO) -> None:
    logging.getLogger("asyncio").error("accept failed", exc_info=OSError(24, "Too many open files"))
    event = json.loads(lines.getvalue())
    assert (event["event"], event["logger"], event["node_id"]) == ("accept failed", "asyncio", 7)
    assert "Too many open files" in event["exception"]
