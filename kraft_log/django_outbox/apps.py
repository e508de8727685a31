"""Names the application. Django stores the label with each migration that it has applied, so it must stay."""

from typing import Any

from django.apps import AppConfig
from django.core import checks
from django.db import connections, router

from kraft_log.core.databases.with_django import DjangoDatabase
from kraft_log.core.outbox.inspection import LOCKING_PROBLEM


class OutboxConfig(AppConfig):
    name = "kraft_log.django_outbox"
    label = "kraft_outbox"

    def ready(self) -> None:
        checks.register(check_locking)


def check_locking(**_: Any) -> list[Any]:
    """Return a warning for each database on SQLite whose requests a relay could fail."""
    return [
        checks.Warning(LOCKING_PROBLEM, hint=advice, id="kraft.W001")
        for alias in connections
        if connections[alias].vendor == "sqlite"
        and router.allow_migrate(alias, OutboxConfig.label)
        and (advice := DjangoDatabase(connections[alias]).locking_advice())
    ]
