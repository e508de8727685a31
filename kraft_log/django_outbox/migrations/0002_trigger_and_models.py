"""Upgrades the tables of release 0.16.0, and declares their models."""

from django.db import migrations

from kraft_log.core.databases.django_models import model_operations, tables_operation
from kraft_log.core.outbox.tables import TABLES


class Migration(migrations.Migration):
    dependencies = (("kraft_outbox", "0001_initial"),)
    operations = (tables_operation(TABLES, is_upgrade=True), *model_operations(TABLES))
