"""A Celery that lacks a private part loses one refinement, says so, and never shows a password."""

import importlib
import inspect
import re

import pytest
from kombu import Connection
from kombu.transport import virtual

from kraft_log.celery import private_parts
from kraft_log.celery.channel import Channel

REFINEMENTS = [each for each in vars(private_parts).values() if isinstance(each, private_parts.Refinement)]


def test_installed_celery_has_every_private_part():
    assert [each.loss for each in REFINEMENTS if not private_parts.is_available(each)] == []


def test_check_of_kombu_covers_every_private_name_that_the_channel_inherits():
    source = inspect.getsource(Channel)
    used = set(re.findall(r"self\.(_\w+)", source))
    annotated = set(re.findall(r"(?m)^ +self\.(_\w+):", source))
    assert used - annotated - vars(Channel).keys() == set(private_parts.CHANNEL_PARTS)


@pytest.mark.parametrize("part", private_parts.CHANNEL_PARTS)
def test_connection_names_the_part_that_kombu_lacks(app, monkeypatch, part):
    initialize = virtual.Channel.__init__

    def initialize_without_part(channel, *arguments, **options):
        initialize(channel, *arguments, **options)
        vars(channel).pop(part, None)

    monkeypatch.setattr(virtual.Channel, "__init__", initialize_without_part)
    monkeypatch.delattr(virtual.Channel, part, raising=False)
    with app.connection_for_write() as connection, pytest.raises(RuntimeError, match=f"lacks Channel.{part},"):
        connection.connect()
    monkeypatch.undo()  # the fixture's cleanup connects too


def test_worker_that_cannot_hide_a_password_refuses_only_a_url_with_one(monkeypatch, request):
    importlib.import_module("celery.worker")
    monkeypatch.delattr("celery.app.utils.HIDDEN_SETTINGS")
    private_parts.is_available.cache_clear()
    request.addfinalizer(private_parts.is_available.cache_clear)
    assert Connection("kraft://al@127.0.0.1").transport
    with pytest.raises(ValueError, match="KRAFT_PASSWORD") as refusal:
        Connection("kraft://al:sesame@127.0.0.1").create_transport()
    assert "sesame" not in str(refusal.value)


@pytest.mark.regression
def test_worker_names_the_missing_parts_at_its_start_and_runs_tasks(shop):
    with (shop.folder / "shop.py").open("a") as source:
        source.write(
            "import celery.worker.consumer.mingle, celery.worker.request, celery.worker.worker\n"
            "del celery.worker.consumer.mingle.Mingle.compatible_transports\n"
            "del celery.worker.request.Request._on_ack, celery.worker.worker.WorkController.semaphore\n"
        )
    shop.start("--without-mingle")
    shop.wait_for_log(" ready.")
    assert shop.log().count(" lacks celery.worker.") == 3
    shop.note("a")
    shop.wait_for("a")
