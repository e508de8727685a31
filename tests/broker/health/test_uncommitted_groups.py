"""The notice about groups without commits lasts for a day, and throwaway groups do not flood it."""

from broker.health.uncommitted_groups import UncommittedGroups

DAY_MS = 86_400_000


def test_the_notice_ends_a_day_after_the_last_instance():
    groups = UncommittedGroups()
    groups.add("billing", 0)
    groups.add("billing", 500)
    assert len(groups.findings(DAY_MS + 499)) == 1
    assert groups.findings(DAY_MS + 500) == []


def test_throwaway_groups_neither_lengthen_the_notice_nor_hide_a_group_that_is_used_again():
    groups = UncommittedGroups()
    groups.add("billing", 0)
    groups.add("billing", 1)
    for number in range(2, 500):
        groups.add(f"run-{number}" + "\x1b" * 200, number)
    (notice,) = groups.findings(500)
    assert "the groups 'billing', 'run-499" in notice.text
    assert notice.text.isprintable()
    assert len(notice.text) < 500
    assert len(groups._cases) == 100
