"""Gives declared tables to Django as models and migrations, so that `flush` and `dumpdata` know them."""

from typing import Any, Final

from django.db import migrations, models

from kraft_log.core.databases.dialects import NOW_MS
from kraft_log.core.databases.tables import Table, create_statements, drop_statements

_FIELDS: Final = {
    "counter": models.BigAutoField,
    "number": models.BigIntegerField,
    "text": models.TextField,
    "bytes": models.BinaryField,
}
_TEXT_KEY_LENGTH_MAX: Final = 255


def model_of(table: Table, module_name: str) -> Any:
    """Define the table's model for an application's module `models`."""
    members = {"__module__": module_name, "Meta": type("Meta", (), _options(table)), **dict(_fields(table))}
    return type(_model_name(table), (models.Model,), members)


def model_operations(tables: tuple[Table, ...]) -> list[Any]:
    """Return the operations that declare the models, and give their tables to databases of unsupported kinds.

    Those tables stay empty. Django's commands expect a model's table in each database.
    """
    return [_CreateModel(_model_name(table), _fields(table), _options(table)) for table in tables]


def tables_operation(tables: tuple[Table, ...], *, is_upgrade: bool) -> Any:
    """Return the operation that creates or upgrades the tables. An earlier release works with upgraded tables."""
    return _CreateTables(tables, is_upgrade=is_upgrade)


class _CreateTables(migrations.RunSQL):
    """It chooses its statements by the kind of database. Unlike those of `RunPython`, `sqlmigrate` prints them."""

    def __init__(self, tables: tuple[Table, ...], *, is_upgrade: bool) -> None:
        super().__init__([], [])
        self._tables = tables
        self._is_upgrade = is_upgrade

    def database_forwards(self, app_label: str, schema_editor: Any, *states: Any) -> None:
        if (vendor := schema_editor.connection.vendor) in NOW_MS:
            creation = migrations.RunSQL(create_statements(self._tables, vendor))
            creation.database_forwards(app_label, schema_editor, *states)

    def database_backwards(self, app_label: str, schema_editor: Any, *states: Any) -> None:
        if (vendor := schema_editor.connection.vendor) in NOW_MS and not self._is_upgrade:
            removal = migrations.RunSQL(drop_statements(self._tables, vendor))
            removal.database_forwards(app_label, schema_editor, *states)


class _CreateModel(migrations.CreateModel):
    def database_forwards(self, app_label: str, schema_editor: Any, *states: Any) -> None:
        if schema_editor.connection.vendor not in NOW_MS:
            super().database_forwards(app_label, schema_editor, *states)

    def database_backwards(self, app_label: str, schema_editor: Any, *states: Any) -> None:
        if schema_editor.connection.vendor not in NOW_MS:
            super().database_backwards(app_label, schema_editor, *states)


def _model_name(table: Table) -> str:
    return table.name.removeprefix("kraft_").title().replace("_", "")


def _options(table: Table) -> dict[str, object]:
    return {"db_table": table.name, "default_permissions": ()}


def _fields(table: Table) -> list[tuple[str, Any]]:
    key, *others = table.columns
    if key.kind == "text":  # some databases can't index unlimited text
        key_field = models.CharField(primary_key=True, serialize=False, max_length=_TEXT_KEY_LENGTH_MAX)
    else:
        key_field = _FIELDS[key.kind](primary_key=True, serialize=False)
    return [(key.name, key_field), *((name, _FIELDS[kind](null=is_nullable)) for name, kind, is_nullable in others)]
