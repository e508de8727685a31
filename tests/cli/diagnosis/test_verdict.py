"""The verdict of `kraft status` follows the names of conditions, and the text only where a reason has no name (H4)."""

import pytest

from cli.diagnosis.verdict import verdict_of


@pytest.mark.parametrize(
    ("reasons", "names", "verdict"),
    [
        ([], {}, "All well"),
        (["a check waits"], {"a check waits": "not_known_yet"}, "NOT KNOWN YET"),
        (["a check waits", "node 2 is down"], {"a check waits": "not_known_yet"}, "NOT WELL"),
        (["not known yet: a disk"], {"not known yet: a disk": "disk_full"}, "NOT WELL"),
        (["not known yet: the clock"], {}, "NOT WELL"),
    ],
)
def test_verdict_follows_the_name_of_a_condition_and_not_its_text(reasons, names, verdict):
    conditions = [{"message": message, "name": name} for message, name in names.items()]
    assert verdict_of(reasons, conditions) == verdict
