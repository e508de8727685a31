"""Lists, adds and removes ACLs. A change of any size is split into commands that fit into the metadata log.

Each command is all or nothing. A change that needs several commands, such as one of more than `MAX_ACLS_PER_COMMAND`
ACLs, may end halfway with an error, and can then be repeated.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from typing import Final

from msgspec import UNSET, UnsetType, structs

from broker.steps import keep, sort
from metadata.access.access_state import AccessState
from metadata.access.acl_filter import AclFilter
from metadata.access.acl_set import AclSet
from metadata.access.acls import Acl, ResourceType
from metadata.access.lockout import Requester, check_not_locked_out
from metadata.answers import AdminAnswer
from metadata.bounds import MAX_ACLS_PER_COMMAND, MAX_COMMAND_BYTES
from metadata.requests import BARRIER, AdminRequest, AlterAclsRequest
from wire.errors import ErrorCode, RefusedError

Ask = Callable[[AdminRequest], Awaitable[AdminAnswer]]

REPEATED_MATCHES_MAX: Final = 100_000
"""How many more matches than the cluster has ACLs one deletion may have. This bounds the answer, which names an ACL
once for each filter that matches it."""
_BYTES_MAX: Final = MAX_COMMAND_BYTES // 2
_BYTES_BESIDES_NAMES: Final = 32


async def select_acls(acl_filter: AclFilter, acls: AclSet) -> list[Acl]:
    """Return the ACLs that match the filter, sorted. Long lists are handled in steps, so that other tasks can run."""
    return await sort(await keep(acl_filter.matches, acl_filter.candidates(acls)))


async def add_acls(
    ask: Ask, current: Callable[[], AccessState], acls: Iterable[Acl], requester: Requester | UnsetType = UNSET
) -> None:
    """Add the ACLs to the cluster. An existing ACL is no error. Raises RefusedError or OutcomeUnknownError.

    `current` returns the users and ACLs in this node's image. The change must not lock `requester` out.
    """
    requests = [AlterAclsRequest(added=some, requester=requester) for some in commands_of(acls)]
    await _ask_all(ask, current(), requests)


async def remove_acls(
    ask: Ask, current: Callable[[], AccessState], filters: Iterable[AclFilter], requester: Requester | UnsetType = UNSET
) -> list[list[Acl]]:
    """Remove the ACLs that match any filter, and return for each filter the ACLs that it has matched.

    The other arguments and the errors are those of `add_acls`.
    """
    # The barrier brings this node's image up to date, so the filters see every ACL that any node has acknowledged.
    await ask(BARRIER)
    acls = current().acls
    found = list[list[Acl]]()
    matches_left = len(acls) + REPEATED_MATCHES_MAX
    for acl_filter in filters:
        found.append(await select_acls(acl_filter, acls))
        matches_left -= len(found[-1])
        if matches_left < 0:
            message = "the filters match the same ACLs again and again: send filters that overlap less"
            raise RefusedError(ErrorCode.INVALID_REQUEST, message)
        await asyncio.sleep(0)
    removed = dict.fromkeys(acl for matching in found for acl in matching)
    requests = [AlterAclsRequest(removed=some, requester=requester) for some in commands_of(removed)]
    await _ask_all(ask, current(), requests)
    return found


async def check_stays_named(requester: Requester, state: AccessState, acl_filter: AclFilter) -> None:
    """Raise RefusedError if a removal would lock out a requester to whom ACLs for `*` allow nothing.

    The controller's check would count those ACLs, because it does not know how the requester has connected.
    """
    removed = await keep(_is_of_cluster, await select_acls(acl_filter, state.acls))
    after = structs.replace(state, acls=state.acls.changed(removed=removed))
    check_not_locked_out(requester, after, must_be_named=True)


async def _ask_all(ask: Ask, state: AccessState, requests: Sequence[AlterAclsRequest]) -> None:
    """Send the parts of one change. If a later part would lock the requester out, refuse before the first."""
    if len(requests) > 1 and (requester := requests[0].requester) is not UNSET:
        added = await keep(_is_of_cluster, [acl for request in requests for acl in request.added])
        removed = await keep(_is_of_cluster, [acl for request in requests for acl in request.removed])
        check_not_locked_out(requester, structs.replace(state, acls=state.acls.changed(added=added, removed=removed)))
    for request in requests:
        await ask(request)


def _is_of_cluster(acl: Acl) -> bool:
    return acl.pattern.resource_type is ResourceType.CLUSTER


def commands_of(acls: Iterable[Acl]) -> Iterator[tuple[Acl, ...]]:
    """Split the ACLs into groups that each fit into one command, both by their number and by their size."""
    some = list[Acl]()
    size = 0
    for acl in acls:
        names = acl.pattern.name, acl.entry.principal, acl.entry.host
        acl_bytes = _BYTES_BESIDES_NAMES + sum(len(name.encode()) for name in names)
        if some and (len(some) == MAX_ACLS_PER_COMMAND or size + acl_bytes > _BYTES_MAX):
            yield tuple(some)
            some = []
            size = 0
        some.append(acl)
        size += acl_bytes
    if some:
        yield tuple(some)
