"""The outbox's tables, with the trigger that keeps a key's order (P8).

Applications have these tables in their databases, so a change needs a further migration in `django_outbox`. Writers and
relays of the previous release use them during a deployment, so an upgrade changes no column.
"""

# ruff: noqa: S608 - statements are put together only from constants

from typing import Final

from kraft_log.core.databases.dialects import Dialect
from kraft_log.core.databases.tables import Column, Index, Table, Trigger

ROWS_TABLE: Final = "kraft_outbox"
REFUSALS_TABLE: Final = "kraft_outbox_refusals"
CHANNEL: Final = "kraft_outbox"
BELL_LOCK: Final = 0x4B524146
"""With the table's id, it names the advisory lock of a sleeping relay."""
FIRST_SEQUENCE: Final = 1
"""The sequence before a writer's first batch with rows."""
NEW_WRITER: Final[dict[Dialect, str]] = {
    "postgresql": "'outbox-' || md5(CAST(gen_random_uuid() AS TEXT))",
    "sqlite": "'outbox-' || lower(hex(randomblob(16)))",
}


def _relay_row(condition: str) -> dict[Dialect, str]:
    """Return the statement that draws the writer's name if there is none, so that each backup has that name."""
    return {
        dialect: f"""INSERT INTO {{schema}}kraft_outbox_relay AS relay (id, writer, sequence, claimed_ms)
SELECT 1, {writer}, {FIRST_SEQUENCE}, 0 WHERE {condition}
ON CONFLICT (id) DO UPDATE SET writer = coalesce(relay.writer, excluded.writer),
    claimed_ms = CASE WHEN relay.writer IS NULL THEN 0 ELSE relay.claimed_ms END"""
        for dialect, writer in NEW_WRITER.items()
    }


LOCK_RELAY_ROW: Final = _relay_row("true")
_FIRST_RELAY_ROW: Final = _relay_row("NOT EXISTS (SELECT 1 FROM {schema}kraft_outbox_relay WHERE writer IS NOT NULL)")
"""It takes no lock on a relay's row, with which a migration could deadlock."""

# A row with a key gets its final number at the commit, and so after all locks for which its transaction has waited.
# - Other deferred checks may wait too. So the insert's event only queues an update's event, which comes after them.
# - The row is found by its place, because an index would make SERIALIZABLE transactions fail.
# - A row with a number that the sequence has not reached comes from a dump, and keeps that number.
# - A transaction that notifies can't be prepared for a two-phase commit. `bell.py` explains the lock.
_AT_COMMIT: Final = f"""
DECLARE
    own_table text = CAST(TG_RELID AS regclass);
BEGIN
    IF TG_OP = 'UPDATE' THEN
        EXECUTE 'UPDATE ' || own_table || ' SET number = DEFAULT WHERE ctid = $1' USING NEW.ctid;
    ELSIF NEW.key IS NOT NULL
        AND NEW.number <= pg_sequence_last_value(CAST(pg_get_serial_sequence(own_table, 'number') AS regclass)) THEN
        EXECUTE 'UPDATE ' || own_table || ' SET key_hash = key_hash WHERE ctid = $1' USING NEW.ctid;
        RETURN NULL;
    END IF;
    IF NOT pg_try_advisory_xact_lock_shared({BELL_LOCK}, CAST(TG_RELID AS int))
        AND (current_setting('max_prepared_transactions') = '0' OR current_query() ~* '^ *commit') THEN
        NOTIFY {CHANNEL};
    END IF;
    RETURN NULL;
END"""


def _without_semicolons(body: str) -> str:
    """Return the body as a literal. Drivers that take one statement at a time need `tables_sql` split at semicolons."""
    return "E'" + body.replace("'", "''").replace(";", r"\073") + "'"


TRIGGER: Final = Trigger(
    "kraft_outbox_commit",
    (
        # With its owner's permissions, the function needs none of the writer.
        f"""CREATE OR REPLACE FUNCTION {{schema}}kraft_outbox_commit() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS {_without_semicolons(_AT_COMMIT)}""",
        "REVOKE ALL ON FUNCTION {schema}kraft_outbox_commit() FROM PUBLIC",
        "DROP TRIGGER IF EXISTS kraft_outbox_commit ON {schema}kraft_outbox",
        """CREATE CONSTRAINT TRIGGER kraft_outbox_commit AFTER INSERT OR UPDATE OF key_hash ON {schema}kraft_outbox
INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION {schema}kraft_outbox_commit()""",
    ),
)

TABLES: Final = (
    Table(
        ROWS_TABLE,  # the rows that the cluster does not have yet
        (
            Column("number", "counter"),  # the order in which waiting rows leave
            Column("id", "text"),  # random, and also in a header of the record
            Column("status", "text"),  # delayed, waiting, claimed, blocked, refused or in_doubt
            Column("due_ms", "number"),  # the time of the insert, or the end of the row's delay
            Column("topic", "text"),
            Column("key", "bytes", is_nullable=True),
            Column("key_hash", "number", is_nullable=True),  # of topic and key, since a key can be too long to index
            Column("value", "bytes", is_nullable=True),
            Column("details", "text"),  # `rows.Details` as JSON, with the version of the row's schema
            Column("error", "text", is_nullable=True),
        ),
        (
            Index("kraft_outbox_id", ("id",), is_unique=True),
            Index("kraft_outbox_status", ("status", "number")),
            Index("kraft_outbox_due", ("due_ms", "number"), "status = 'delayed'", replaces="kraft_outbox_delayed"),
            Index("kraft_outbox_failed", ("key_hash", "number"), "status IN ('refused', 'in_doubt')"),
            Index("kraft_outbox_topics", ("topic", "number"), "status = 'waiting'"),
        ),
        TRIGGER,
    ),
    Table(
        "kraft_outbox_jobs",  # the jobs that have left the first table lately
        (
            Column("id", "text"),
            Column("queue", "text"),  # empty if the job was dropped as a row
            Column("ref", "text", is_nullable=True),  # null if the job was cancelled or dropped as a row
            Column("left_ms", "number"),
        ),
        (Index("kraft_outbox_jobs_left", ("left_ms",)),),
    ),
    Table(
        "kraft_outbox_relay",  # one row, about the last batch
        (
            Column("id", "number"),
            Column("writer", "text", is_nullable=True),
            Column("sequence", "number"),
            Column("claim", "text", is_nullable=True),  # random, and null once the batch's outcome is stored
            Column("claimed_ms", "number"),  # 0 while no relay has used the writer
            Column("schema_versions", "text", is_nullable=True),  # JSON: the version of each subject for this batch
        ),
        first_row=_FIRST_RELAY_ROW,
    ),
    Table(
        REFUSALS_TABLE,  # the rows of the first table that a schema has refused
        (
            Column("id", "text"),
            Column("subject", "text"),
            Column("version", "number"),  # the subject's latest version at that time, or 0 if it had none
        ),
        (Index("kraft_outbox_refusals_subject", ("subject", "version")),),
    ),
)
