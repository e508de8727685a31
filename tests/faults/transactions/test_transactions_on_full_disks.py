"""Transactions that meet full disks end whole or not at all, and go on when there is space again (S19, T1 to T5)."""

import errno
import random
import time
from pathlib import Path

import pytest

from tests.faults.harness.battlefield import battlefield, calls_can_fail
from tests.faults.harness.cluster import HEALED_S, Deadline
from tests.faults.harness.disks.preload import DATA
from tests.faults.transactions.judgement import wait_until_healed
from tests.faults.transactions.loaded_cluster import under_load
from tests.faults.transactions.workload import ENDED_S, SMALL_INTERNAL_TOPICS, TransactionWorkload
from tests.waiting import wait_until


def wait_for_refusal(transactions: TransactionWorkload) -> None:
    """The writer's batch fails only after longer than the short timeout of other transactions, which so passes too."""

    def refusals() -> int:
        counts = dict(transactions.context.counts)
        return sum(count for what, count in counts.items() if what.startswith("http writer got 5"))

    before = refusals()
    wait_until(lambda: refusals() > before, "an atomic batch is refused", timeout_s=60)


@pytest.mark.long
@pytest.mark.timeout(600)
def test_all_disks_fill_up_while_transactions_run(tmp_path: Path, chance: random.Random):
    if not calls_can_fail():
        pytest.skip("needs a C compiler")
    with (
        battlefield(tmp_path / "cluster", 3, chance, *SMALL_INTERNAL_TOPICS) as field,
        under_load(field.cluster, chance) as (_, transactions),
    ):
        transactions.wait_for_progress(Deadline(ENDED_S))
        for how in ("down to the reserve", "at a write", "in a write, and then killed"):
            for calls in field.calls.values():
                if how == "down to the reserve":
                    calls.report_full(DATA)
                else:
                    calls.fail_writes(DATA, errno.ENOSPC, short=how != "at a write")
            wait_for_refusal(transactions)
            transactions.reread(field.nodes[0], Deadline(HEALED_S))
            if how.endswith("killed"):
                for node in field.nodes:
                    node.kill()
            healed_s = time.monotonic()
            field.heal()
            field.start_dead()
            wait_until_healed(field.cluster, transactions, healed_s)
