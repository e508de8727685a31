"""Topic exchanges route as in RabbitMQ, and bindings return when their topic is replaced, unless they were removed."""

import pytest

from kraft_log.celery import bindings
from kraft_log.celery.application import Application
from kraft_log.celery.bindings import Binding, Bindings
from kraft_log.celery.settings import read_settings

KEYS = ["", "a", "b", "ab", "a.b", "a.", "a..b", "a.x.b", "a.x.y.b"]
MATCHES = {
    "": [""],
    "#": KEYS,
    "*": ["a", "b", "ab"],
    "a.*": ["a.b", "a."],
    "a.#": ["a", "a.b", "a.", "a..b", "a.x.b", "a.x.y.b"],
    "#.b": ["b", "a.b", "a..b", "a.x.b", "a.x.y.b"],
    "a.*.b": ["a..b", "a.x.b"],
    "a.#.#.b": ["a.b", "a..b", "a.x.b", "a.x.y.b"],
    "#.*.*.*": ["a..b", "a.x.b", "a.x.y.b"],
    "a*": [],
}
"""The keys that RabbitMQ 4 routes to each pattern."""


@pytest.mark.parametrize("pattern", MATCHES)
def test_pattern_matches_the_keys_that_it_matches_in_rabbitmq(pattern):
    assert [key for key in KEYS if Binding("x", "topic", pattern, "q").matches("x", key)] == MATCHES[pattern]


@pytest.fixture
def new_process(app, monkeypatch):
    monkeypatch.setattr(bindings, "CACHE_S", 0)
    application = Application(read_settings(app.connection()))
    return lambda: Bindings(application)


@pytest.mark.ci
def test_kombus_pattern_counts_only_if_no_words_match(new_process, caplog, monkeypatch):
    monkeypatch.setitem(bindings.TopicExchange.wildcards, "*", r".*?[^\.]")  # as in kombu 5.3
    (table := new_process()).add(Binding("x", "topic", "mail.*", "loose"))
    table.add(Binding("x", "topic", "#.bulk", "exact"))
    assert (table.queues_for("x", "mail.eu.bulk"), caplog.text) == ({"exact"}, "")
    assert table.queues_for("x", "mail.eu.urgent") == {"loose"}
    assert "'mail.*'" in caplog.text


@pytest.mark.ci
@pytest.mark.parametrize("is_compacted", [False, True])
def test_new_topic_gets_the_bindings_that_nobody_has_removed(new_process, kraft, name, monkeypatch, is_compacted):
    worker = new_process()
    for queue in ("kept", "removed"):
        worker.add(Binding("x", "fanout", "", queue))
    new_process().remove(lambda binding: binding.queue == "removed")
    if is_compacted:
        read = worker._read_topic
        monkeypatch.setattr(worker, "_read_topic", lambda topic: {key: True for key, on in read(topic).items() if on})
    assert worker.queues_for("x", "") == {"kept"}
    kraft.api.delete_topic(f"{name}.-bindings")
    assert new_process().queues_for("x", "") == set()
    worker.queues()
    assert new_process().queues_for("x", "") == {"kept"}
