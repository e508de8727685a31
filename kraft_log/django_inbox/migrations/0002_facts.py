"""Adds the table of facts, and the index for retries. Instances of the previous release keep working."""

from django.db import migrations

from kraft_log.core.databases.django_models import model_operations, tables_operation
from kraft_log.core.inbox.tables import FACTS, TABLES


class Migration(migrations.Migration):
    dependencies = (("kraft_inbox", "0001_initial"),)
    operations = (tables_operation(TABLES, is_upgrade=True), *model_operations((FACTS,)))
