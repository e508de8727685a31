"""Creates the outbox's tables. They have no models, because only the outbox's own statements may change their rows."""

from typing import Any

from django.db import migrations

from kraft_log.core.outbox.tables import NOW_MS, TABLES, create_statements


def create_tables(_: object, editor: Any) -> None:
    if editor.connection.vendor in NOW_MS:  # a project may have further databases of other kinds
        for statement in create_statements(editor.connection.vendor):
            editor.execute(statement)


def drop_tables(_: object, editor: Any) -> None:
    if editor.connection.vendor in NOW_MS:
        for table in TABLES:
            editor.execute(f"DROP TABLE {table.name}")


class Migration(migrations.Migration):
    initial = True
    operations = (migrations.RunPython(create_tables, drop_tables),)
