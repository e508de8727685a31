"""Creates the outbox's tables."""

from django.db import migrations

from kraft_log.core.databases.django_models import tables_operation
from kraft_log.core.outbox.tables import TABLES


class Migration(migrations.Migration):
    initial = True
    operations = (tables_operation(TABLES, is_upgrade=False),)
