"""A running task waits out the refusals that pass, and no others."""

import json
from unittest.mock import Mock

import pytest

from kraft_log import OutcomeUnknown, Refused, Unavailable
from kraft_log.celery.application import Application
from kraft_log.celery.refusals import WorkerPause
from kraft_log.celery.settings import read_settings
from kraft_log.core.protocol.calls import Answer


@pytest.mark.parametrize(
    ("status", "code", "waits"),
    [
        (507, 50003, True),
        (409, 40920, True),
        (408, 408, True),
        (401, 40101, False),
        (403, 40301, False),
        (413, 413, False),
    ],
)
def test_task_waits_only_for_what_passes_and_logs_the_nodes_reason(status, code, waits, caplog):
    body = json.dumps({"error_code": code, "message": "the node's reason"}).encode()
    pause_s = WorkerPause(None)(Answer(status, {"content-type": "application/json"}, body))
    assert (pause_s is not None, "the node's reason" in caplog.text) == (waits, waits)


def test_task_sends_anew_only_what_is_known_not_to_be_stored(app, monkeypatch):
    monkeypatch.setattr("kraft_log.celery.application.time", Mock())
    application = Application(read_settings(app.connection()))
    send = Mock(side_effect=[Unavailable("full", 507), Refused("at 408", 408), OutcomeUnknown("full", 507), "stored"])
    with pytest.raises(OutcomeUnknown):
        application.with_topic("t", send, application.worker_client)
    with pytest.raises(Unavailable):  # outside a task
        application.with_topic("t", Mock(side_effect=[Unavailable("full", 507), "stored"]))
