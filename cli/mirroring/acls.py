"""Adds the source's ACLs to this cluster, and names the users that the operator must create. It removes no ACL."""

from collections.abc import Sequence
from typing import Final

from broker.steps import runs
from cli.access.copied_rules import create_acls
from cli.backups.state_restore import ENTRIES_AT_ONCE
from cli.mirroring.source import Source, refusal
from cli.mirroring.target import Target
from cli.mirroring.troubles import Troubles
from cli.terminal.failure import Failure
from cli.terminal.rendering import count
from kraft_log.core.requests.session import CALLS
from metadata.access.acl_filter import ANY, acl_of_codes
from metadata.access.acls import ANY_NAME, Acl, Permission
from wire.errors import ErrorCode, RefusedError
from wire.messages import ApiKey
from wire.messages.describe_acls import DescribeAclsRequest

_ALL_ACLS: Final = DescribeAclsRequest(ANY, None, ANY, None, None, ANY, ANY)


class AclCopier:
    def __init__(self, source: Source, target: Target, troubles: Troubles) -> None:
        self._source = source
        self._target = target
        self._troubles = troubles
        self._copied: set[Acl] = set()

    async def copy(self) -> None:
        """Create the source's ACLs that this run has not copied yet. Raises Failure if any can't be copied."""
        acls, refused = await self._read()
        new = sorted(acls - self._copied, key=lambda acl: (acl.entry.permission is Permission.ALLOW, acl))
        # The ACLs that deny come first, so that the cluster never allows more than the source does.
        for some in runs(new, ENTRIES_AT_ONCE):
            await self._create(some)
        if new:
            await self._advise(acls, new)
        self._copied = acls
        if refused:
            raise Failure(f"{count(len(refused), 'ACL')} of the source can't be copied, such as {refused[0]}")

    async def _create(self, acls: Sequence[Acl]) -> None:
        notices: list[str] = []
        try:
            await self._target.call(lambda client: create_acls(client, acls, notices.append, retry=False))
        finally:
            for notice in notices:
                self._troubles.notice_once(notice)

    async def _read(self) -> tuple[set[Acl], list[str]]:
        """Return the source's ACLs, and a description of each ACL that Kraft can't represent."""
        answer = await self._source.ask_any(ApiKey.DESCRIBE_ACLS, _ALL_ACLS)
        if answer.error_code == ErrorCode.SECURITY_DISABLED:
            self._troubles.notice_once("The source has no access control, so there are no ACLs to copy.")
        elif answer.error_code:
            raise refusal(answer.error_code, needs="Describe on the cluster")
        acls = set()
        refused = []
        for resource in answer.resources:
            for entry in resource.acls:
                codes = resource.resource_type, resource.pattern_type, entry.operation, entry.permission_type
                try:
                    acls.add(
                        acl_of_codes(*codes, name=resource.resource_name, principal=entry.principal, host=entry.host)
                    )
                except RefusedError as error:
                    refused.append(f"one of {entry.principal} for {resource.resource_name}: {error.message}")
        return acls, refused

    async def _advise(self, acls: set[Acl], new: list[Acl]) -> None:
        users = {row["user_name"] for row in (await self._target.read(CALLS.list_users()))["data"]}
        principals = {acl.entry.principal for acl in new} - {acl.entry.principal for acl in self._copied}
        names = (
            {principal.removeprefix("User:") for principal in principals if principal.startswith("User:")}
            - users
            - {ANY_NAME}
        )
        control = (await self._target.read(CALLS.get_access_control()))["control"]
        advice = "" if control == "on" else " They apply after `kraft acl enforce on`."
        self._troubles.notice_once(f"This cluster has the source's {count(len(acls), 'ACL')}.{advice}")
        if names:
            listed = ", ".join(sorted(names))
            self._troubles.notice_once(
                f"Passwords can't be copied. Create these users (`kraft user create`): {listed}."
            )
