"""Removing many ACLs does not keep the loop busy."""

import asyncio

from broker.access.acl_changes import remove_acls
from metadata.access.access_state import AccessState
from metadata.access.acl_filter import AclFilter
from metadata.access.acl_set import AclSet
from metadata.access.acls import Acl, AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType

ENTRY = AclEntry("User:alice", "*", Operation.READ, Permission.ALLOW)
ACLS = [Acl(ResourcePattern(ResourceType.TOPIC, PatternType.LITERAL, name), ENTRY) for name in ("a", "b", "c")]


class Indexed(AclSet):
    """ACLs that are found without a look at all of them."""

    __slots__ = ()

    def __iter__(self):
        raise AssertionError("looked at all ACLs")


async def test_other_tasks_run_between_the_filters_of_a_deletion():
    pauses, removed = [], []

    async def others():
        while True:
            pauses.append(len(removed))
            await asyncio.sleep(0)

    async def ask(request):
        removed.extend(request.removed)

    busy = asyncio.ensure_future(others())
    found = await remove_acls(ask, lambda: AccessState(acls=AclSet(ACLS)), [AclFilter(name=name) for name in "abcx"])
    busy.cancel()
    assert found == [[ACLS[0]], [ACLS[1]], [ACLS[2]], []]
    assert removed == ACLS
    assert len(pauses) >= 4


def test_a_filter_that_names_one_acl_whole_looks_at_no_others():
    acls = Indexed(ACLS)
    for name, expected in (("b", [ACLS[1]]), ("x", [])):
        whole = AclFilter(
            ResourceType.TOPIC, PatternType.LITERAL, name, "User:alice", "*", Operation.READ, Permission.ALLOW
        )
        assert list(filter(whole.matches, whole.candidates(acls))) == expected
