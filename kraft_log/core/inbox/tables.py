"""The inbox's tables. All inboxes of a database share them.

Applications have these tables in their databases, so a change needs a further migration in `django_inbox`. Instances
of the previous release use them during a deployment, so an upgrade changes no column.
"""

from typing import Final

from kraft_log.core.databases.tables import Column, Index, Table

POSITIONS: Final = Table(
    "kraft_inbox_positions",  # one row for each partition of each inbox
    (
        Column("id", "counter"),
        Column("inbox", "text"),
        Column("topic", "text"),
        Column("partition_id", "number"),
        Column("stamp", "number"),  # random, and new after each change of this row or of its parked records
        Column("topic_id", "text", is_nullable=True),  # this and the next four columns are a `pages.Position`
        Column("next_offset", "number", is_nullable=True),
        Column("leader_epoch", "number", is_nullable=True),
        Column("last_offset", "number", is_nullable=True),
        Column("last_timestamp", "number", is_nullable=True),
        Column("parked_count", "number"),
        Column("stop_reason", "text", is_nullable=True),
        Column("trial_instance", "number", is_nullable=True),  # this and the next two columns are a `store.Trial`
        Column("trial_offset", "number", is_nullable=True),
        Column("trial_count", "number", is_nullable=True),
    ),
    (Index("kraft_inbox_partition", ("inbox", "topic", "partition_id"), is_unique=True),),
)
PARKED: Final = Table(
    "kraft_inbox_parked",  # the records that a position has passed, and that are not applied yet
    (
        Column("number", "counter"),  # the order within a partition, which also holds after its topic is recreated
        Column("id", "text"),  # random, because SQLite uses a number again
        Column("position_id", "number"),
        Column("key_hash", "text", is_nullable=True),  # a key can be too long to index
        Column("record", "bytes"),  # `Record` as MessagePack
        Column("status", "text"),  # retrying or failed for the first record of a key, and blocked for the others
        Column("failures_count", "number"),
        Column("parked_ms", "number"),
        Column("due_ms", "number", is_nullable=True),  # only while it is retrying
        Column("error", "text", is_nullable=True),
    ),
    (
        Index("kraft_inbox_parked_id", ("id",), is_unique=True),
        Index("kraft_inbox_parked_key", ("position_id", "key_hash", "number")),
        Index(
            "kraft_inbox_parked_next",
            ("position_id", "due_ms", "number"),  # a retry of many records gives them all one time
            "due_ms IS NOT NULL",
            replaces="kraft_inbox_parked_due",
        ),
    ),
)
FACTS: Final = Table(
    "kraft_inbox_facts",  # one row for each partition, and one for its whole inbox with an empty topic and partition -1
    (
        Column("id", "counter"),
        Column("inbox", "text"),
        Column("topic", "text"),
        Column("partition_id", "number"),
        Column("database_id", "text", is_nullable=True),  # random, and only in the row of the whole inbox
        Column("position_id", "number", is_nullable=True),  # this and all further columns are only for a partition
        Column("chosen_ms", "number", is_nullable=True),  # this and all further columns are `facts.Facts`
        Column("overruled_offset", "number", is_nullable=True),
        Column("first_topic_id", "text", is_nullable=True),
        Column("first_offset", "number", is_nullable=True),
        Column("adopted_offset", "number", is_nullable=True),
        Column("has_lost_records", "number", is_nullable=True),
        Column("repeat_topic_id", "text", is_nullable=True),
        Column("reset_end", "number", is_nullable=True),
        Column("reset_loss_mark", "number", is_nullable=True),
        Column("unapplied_offsets", "text", is_nullable=True),  # separated by blanks
        Column("restored_end", "number", is_nullable=True),
    ),
    (Index("kraft_inbox_facts_partition", ("inbox", "topic", "partition_id"), is_unique=True),),
)
TABLES: Final = (POSITIONS, PARKED, FACTS)
