"""Shows the outbox's tables to `flush` and `dumpdata`. Only the outbox's own statements may change their rows."""

from typing import Final

from kraft_log.core.databases.django_models import model_of
from kraft_log.core.outbox.tables import TABLES

MODELS: Final = [model_of(table, __name__) for table in TABLES]
