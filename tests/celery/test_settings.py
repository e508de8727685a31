"""Celery's settings become a client's arguments, and those that would show a secret are refused. Nothing connects."""

import re

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from kombu import Connection

from kraft_log.celery.application import Application
from kraft_log.celery.settings import read_settings


def read(url, **arguments):
    return read_settings(Connection(url, **arguments))


@pytest.mark.parametrize(
    ("url", "name", "expected"),
    [
        ("kraft://", "celery", {"servers": None, "user": None}),
        ("kraft://al:p%2Fw@a/shop", "shop", {"servers": ["a:8082"], "user": "al", "password": "p/w"}),
        ("kraft://[::1]:9//?ssl=false", "celery", {"servers": ["[::1]:9"]}),
        ("kraft://a?ssl_ca_certs=ca.pem", "celery", {"servers": ["https://a:8082"], "ca_file": "ca.pem"}),
        (
            "kraft://al@a:1;kraft://b/shop?ssl=true",
            "shop",
            {"servers": ["https://a:1", "https://b:8082"], "user": "al"},
        ),
    ],
)
def test_url_means_the_same_before_and_after_kombus_failover(url, name, expected):
    connection = Connection(url)
    for _ in range(2):
        found = read_settings(connection)
        assert (found.name, {key: found.client[key] for key in expected}) == (name, expected)
        connection.maybe_switch_next()


def test_broker_use_ssl_names_a_clients_certificate():
    assert read("kraft://a", ssl={"certfile": "c", "ssl_keyfile": "k"}).client["certificate"] == ("c", "k")


@pytest.mark.parametrize(
    ("url", "options", "advice"),
    [
        ("kraft://al:sesame@a;kraft://b", {}, "KRAFT_PASSWORD"),
        (["kraft://al:sesame@a"], {}, "KRAFT_PASSWORD"),
        ("kraft://a", {"client": {"password": "sesame"}}, "KRAFT_PASSWORD"),
        ("kraft://a", {"client": {"token": "sesame"}}, "KRAFT_TOKEN_FILE"),
        ("kraft+https://al:sesame@a", {}, "ssl=true"),
        ("kraft://al:1/sesame@a", {}, "path"),
        ("kraft://a?ssl_password=sesame", {}, "not supported"),
        ("kraft://a/x;kraft://b/y", {}, "differ"),
        ("kraft://a/x.y", {}, "path"),
        ("kraft:///x?ssl=true", {}, "needs a host"),
        ("kraft://a", {"lock_s": 0}, "lock_s"),
        ("kraft://a", {"hold_eta_s": "5"}, "hold_eta_s"),
        ("kraft://a", {"batches": "false"}, "batches"),
    ],
)
def test_bad_settings_are_refused_without_their_secret(url, options, advice):
    with pytest.raises(ValueError, match=advice) as refusal:
        read(url, transport_options=options)
    assert "sesame" not in str(refusal.value)


def test_topic_names_never_change():
    shop = Application(read("kraft://127.0.0.1/shop"))
    assert [shop.topic_of("mail.eu"), shop.topic_of("w@h.dq2")] == ["shop.mail.eu", "shop.w-h.dq2-e379a5fd"]
    assert (shop.group, shop.bindings_topic, shop.private_topic) == ("shop", "shop.-bindings", "shop.-signals")


@settings(max_examples=25)
@given(st.sets(st.text(min_size=1), max_size=4))
@example({"-signals", "-bindings", "a b", "a-b", "a@b", "x" * 300, "x" * 301})
def test_each_queue_has_a_valid_topic_of_its_own(queues):
    shop = Application(read("kraft://127.0.0.1/" + "s" * 80))
    topics = {shop.bindings_topic, shop.private_topic, *map(shop.topic_of, queues)}
    assert len(topics) == len(queues) + 2
    assert all(re.fullmatch(r"[A-Za-z0-9._-]{1,249}", topic) for topic in topics)


@pytest.mark.parametrize(
    ("variable", "options", "expected"),
    [
        ("True", {}, True),
        ("1", {}, True),
        ("", {}, False),
        ("false", {}, False),
        ("true", {"delete_finished": False}, False),
        ("false", {"delete_finished": True}, True),
    ],
)
def test_the_variable_decides_delete_finished_unless_the_code_does(monkeypatch, variable, options, expected):
    monkeypatch.setenv("KRAFT_DELETE_FINISHED", variable)
    assert read("kraft://a", transport_options=options).delete_finished is expected


def test_an_unclear_variable_for_delete_finished_is_refused(monkeypatch):
    monkeypatch.setenv("KRAFT_DELETE_FINISHED", "ture")
    with pytest.raises(ValueError, match="KRAFT_DELETE_FINISHED must be true or false, not 'ture'"):
        read("kraft://a")
