"""The check of health finds a planted silent stall, and nothing else."""

import pytest

from tests.faults.harness.checkers.health_watch import silent_stalls
from tests.faults.harness.checkers.history import Outcome, Send


@pytest.mark.parametrize(("well_s", "is_found"), [(0, False), (24, False), (26, True), (48, False), (70, True)])
def test_all_well_is_a_finding_only_in_the_middle_of_a_long_stall(well_s, is_found):
    history = [Send("t-0", ("v",), at_s, at_s, Outcome.ACKNOWLEDGED) for at_s in (10, 50)]
    history += [Send("t-0", ("v",), 25, 25, Outcome.REFUSED)]
    history += [Send("t-1", ("v",), at_s, at_s, Outcome.ACKNOWLEDGED) for at_s in range(100)]
    found = silent_stalls(history, [(well_s, 1)], until_s=100)
    assert [(one.name, one.partition) for one in found] == [("silent-stall", "t-0")] * is_found
