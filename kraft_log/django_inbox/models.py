"""Shows the inbox's tables to `flush` and `dumpdata`. Only the inbox's own statements may change their rows."""

from typing import Final

from kraft_log.core.databases.django_models import model_of
from kraft_log.core.inbox.tables import TABLES

MODELS: Final = [model_of(table, __name__) for table in TABLES]
