"""An installed Kraft makes `kraft://` known to Celery, and costs the users of other brokers nothing."""

import runpy
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from kombu import serialization
from kombu.exceptions import ContentDisallowed

from kraft_log import _kombu_plugin

PROGRAM = """
import sys
from celery import Celery
Celery().connection("memory://").connect()
print(*sorted(name for name in sys.modules if name.startswith(("kraft", "msgspec"))))
Celery(broker="memory://").send_task("moved")
"""


@pytest.mark.ci
def test_variable_alone_moves_an_application_and_other_brokers_load_no_client(app, kraft, name, monkeypatch):
    monkeypatch.setenv("CELERY_BROKER_URL", app.conf.broker_url)
    loaded = subprocess.check_output([sys.executable, "-c", PROGRAM], text=True, timeout=60).split()
    assert loaded == ["kraft_log", "kraft_log._kombu_plugin", "kraft_log.core", "kraft_log.core.release"]
    assert [record.json()["task"] for record in kraft.read(f"{name}.celery")] == ["moved"]


def test_both_distributions_have_the_entry_point():
    for folder in Path(_kombu_plugin.__file__).parents[:2]:
        entry_points = tomllib.loads((folder / "pyproject.toml").read_text())["project"]["entry-points"]
        assert entry_points["kombu.serializers"] == {"kraft": "kraft_log._kombu_plugin:NO_SERIALIZER"}


def test_entry_point_adds_no_content_type():
    registry = serialization.SerializerRegistry()
    registry.register("kraft", *_kombu_plugin.NO_SERIALIZER)
    assert (registry._encoders, registry._decoders) == ({}, {})
    with pytest.raises(ContentDisallowed):
        registry.loads(b"x", registry.name_to_type["kraft"], "utf-8", accept={"application/json"})


def test_entry_point_loads_in_a_kombu_without_aliases(monkeypatch):
    monkeypatch.delattr("kombu.transport.TRANSPORT_ALIASES")
    assert "NO_SERIALIZER" in runpy.run_path(_kombu_plugin.__file__)
