"""An application with a name of its own, on the plugin's cluster."""

import logging
import uuid

import pytest
from celery import Celery

from kraft_log.celery import channel, transport


@pytest.fixture
def name():
    return f"shop{uuid.uuid4().hex[:8]}"


@pytest.fixture
def kraft(kraft_cluster):
    with kraft_cluster.client() as client:
        yield client


@pytest.fixture
def app(kraft_cluster, name, caplog):
    caplog.set_level(logging.WARNING, "kraft_log")
    channel._warn_once.cache_clear()
    urls = ";".join(f"kraft://{node}/{name}" for node in kraft_cluster.http_servers.split(","))
    with Celery(broker=urls, set_as_current=False) as app:
        yield app
    while transport._states:
        signals = transport._states.popitem()[1].signals
        for queue in list(signals.mailboxes):
            signals.close_mailbox(queue)
