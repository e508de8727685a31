"""Remembers which records have made compaction remove older ones, so that a truncation can't lose keys (S25).

Compaction removes a record because a later record has the same key, or because a later marker has aborted it. These
later records are the log's *basis*. If a recovery or an unclean election gives them up, the removed records count
again, and only a new copy of the leader's log brings them back.

A follower that catches up copies batches that its leader has compacted. Its basis then reaches beyond its own end.

The basis is stored as the name of an empty file in the partition's folder, `{end offset}-{leader epoch}.basis`. A
rename changes it atomically, and a start needs no read to find it.
"""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING, Final

from logstore.log.compaction_state import NO_BASIS, Basis

if TYPE_CHECKING:
    from collections.abc import Iterable

    from logstore.log.log_state import LogState
    from logstore.log.replicated_append import ReplicatedBatches

_NAME: Final = re.compile(r"([0-9]{20})-(-?[0-9]{1,10})\.basis")


def stored_basis(names: Iterable[str]) -> Basis | None:
    """Return the basis that the names in a partition's folder record, or None if they record none."""
    return max(
        (Basis(int(found[1]), int(found[2])) for name in names if (found := _NAME.fullmatch(name))), default=None
    )


def restore_basis(log: LogState, stored: Basis | None) -> None:
    """Give a log that was just opened its basis.

    Releases before 0.4.0 compact without recording a basis, so the end of the clean part counts too. A marker that has
    decided about a record of that part may lie anywhere below the high watermark.
    """
    end_offset = log.compaction.clean_end_offset
    if stored is None and end_offset and log.producers.has_transactions:
        end_offset = max(end_offset, log.high_watermark)
    log.compaction.stored_basis = stored
    log.compaction.basis = (stored or NO_BASIS)._replace(end_offset=max(end_offset, (stored or NO_BASIS).end_offset))


def extend_basis(log: LogState, basis: Basis, *, syncs: bool) -> None:
    """Record that the log depends on the records below `basis.end_offset`. Call this before the log changes.

    Without `syncs`, the record becomes durable with the log's next sync. Raise KAFKA_STORAGE_ERROR if space or
    descriptors are lacking, and OSError for any other failure.
    """
    known = log.compaction.basis
    _store(log, Basis(max(known.end_offset, basis.end_offset), max(known.leader_epoch, basis.leader_epoch)))
    if syncs:
        log.disk.attempt(lambda: log.disk.storage.fsync_directory(log.folder))


def is_compacted(checked: ReplicatedBatches) -> bool:
    """Return whether compaction may have removed records before or from these batches of a leader."""
    return checked.is_after_hole or any(batch.record_count <= batch.last_offset_delta for batch in checked.batches)


def limit_basis(log: LogState) -> None:
    """Let the basis end with the log. Call it when the replica becomes the leader, whose log defines the partition."""
    basis = log.compaction.basis
    if basis.end_offset > log.log_end_offset:
        _store(log, basis._replace(end_offset=log.log_end_offset))


def forget_basis(log: LogState) -> None:
    """Remove the basis of a log that has been emptied. The caller must sync the folder. Raises OSError."""
    compaction = log.compaction
    if compaction.stored_basis is not None:
        with contextlib.suppress(FileNotFoundError):
            log.disk.storage.unlink(_path(log, compaction.stored_basis))
    compaction.basis = NO_BASIS
    compaction.stored_basis = None


def _store(log: LogState, basis: Basis) -> None:
    compaction = log.compaction
    storage = log.disk.storage
    if basis == compaction.stored_basis:
        return
    try:
        if compaction.stored_basis is not None and storage.status(_path(log, compaction.stored_basis)) is not None:
            storage.rename(_path(log, compaction.stored_basis), _path(log, basis))
        else:
            storage.close(storage.open(_path(log, basis), create=True))
    except OSError as error:
        log.disk.refuse_or_fail(error, f"no space to record the compaction of {log.name}")
    compaction.basis = compaction.stored_basis = basis
    log.sync_later(paths=[], directories=[log.folder])


def _path(log: LogState, basis: Basis) -> str:
    return f"{log.folder}/{basis.end_offset:020d}-{basis.leader_epoch}.basis"
