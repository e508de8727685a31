"""The outbox for Django. Once this package is among the `INSTALLED_APPS`, `migrations/` creates its tables.

from kraft_log.django_outbox import outbox

with transaction.atomic():
    outbox.send(connection, "orders", {"id": 17})   # and in a shell: kraft work --outbox kraft_log.django_outbox:outbox
"""

from typing import Final

from django.db import connection

from kraft_log.outbox import Outbox

__all__ = ["outbox"]

outbox: Final = Outbox(connection)
"""The outbox in the default database, with the default client."""
