"""Creates the inbox's tables, and declares their models."""

from django.db import migrations

from kraft_log.core.databases.django_models import model_operations, tables_operation
from kraft_log.core.inbox.tables import PARKED, POSITIONS, TABLES


class Migration(migrations.Migration):
    initial = True
    operations = (tables_operation(TABLES, is_upgrade=False), *model_operations((POSITIONS, PARKED)))
