"""The outbox for Django. As one of the `INSTALLED_APPS`, this package has the migration that creates its tables.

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
