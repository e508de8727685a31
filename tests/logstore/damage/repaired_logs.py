"""A log that a test damages, and then repairs or gives up in parts."""

from random import Random

from logstore.repair.patch import fit, read_cached
from tests.logstore.damage.repairs import give_up, scrub_log
from tests.logstore.harness.cleaning_harness import commit
from tests.logstore.harness.damaged_logs import CONFIG, flip, reopen
from tests.logstore.harness.fragile_storage import FragileStorage
from tests.logstore.harness.owner import Owner, append


class Damaged:
    """A log that `fill` has written, with a copy of its intact bytes."""

    def __init__(self, fill, config=CONFIG) -> None:
        self.storage, self.config = FragileStorage(), config
        self.owner = Owner(self.storage).open(config)
        self.log = self.owner.log(config=config)
        fill(self.log)
        commit(self.owner, self.log)
        self.path = self.log.segments[0].file.path
        self.intact = bytes(self.storage.file(self.path).live)
        self.positions = {head.base_offset: head.position for head in self.log.segments[0].heads(0, 0)}

    def flip(self, *offsets, at=63, bit=0) -> None:
        for offset in offsets:
            flip(self.storage, self.path, self.positions[offset] + at, bit)
        scrub_log(self.log)

    def restart(self, seed=0) -> None:
        self.storage.changes_left = -1
        self.storage.crash(Random(seed))
        self.owner, self.log = reopen(self.storage, self.config)

    def repair(self, data=None) -> bool:
        gap = self.log.gaps[0]
        data = self.intact[gap.position : gap.end_position] if data is None else bytes(data)
        if (patch := fit(self.log, gap, data, read_cached(self.log, self.path, gap))) is None:
            return False
        patch.write()
        patch.sync()
        assert patch.reads_back()
        patch.finish()
        return True

    def give_up(self):
        return give_up(self.owner, self.log)


def twelve(log):
    for number in range(12):
        append(log, [b"record-%02d" % number])
