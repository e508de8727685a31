"""Creates the ACLs and quotas that a restore or a mirror has copied from another cluster.

Those were stored under other checks. Their names count as literal, and a rule that can never apply is named and
skipped. If it was all that closed its resource, another ACL takes its place. A cluster without access control first
gets the mode `report`.
"""

from collections.abc import Callable, Sequence
from typing import Final

from broker.access.changes import acl_text
from cli.client.http_client import HttpClient, RequestFailure
from cli.client.smaller_requests import ask_in_parts
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable
from kraft_log.api_types import AlteredQuota, NewAcl
from kraft_log.core.protocol.error_codes import NEVER_APPLIES, NO_ACCESS_CONTROL
from kraft_log.core.requests.session import CALLS
from metadata.access.acls import ANY_NAME, Acl, AclEntry, Operation, Permission
from metadata.access.rule_flaws import acl_flaw, never_applies

REPORTS_NOW: Final = (
    "This cluster had no access control, and now has the mode report. Only `kraft acl enforce on` enforces the ACLs: "
    "authorizer.class.name no longer does."
)
PLACEHOLDER: Final = AclEntry("User:(skipped ACL)", ANY_NAME, Operation.ALL, Permission.DENY)


def acl_document(acl: Acl) -> NewAcl:
    return {
        "resource_type": acl.pattern.resource_type.name,
        "resource_name": acl.pattern.name,
        "pattern_type": acl.pattern.pattern_type.name,
        "principal": acl.entry.principal,
        "host": acl.entry.host,
        "operation": acl.entry.operation.name,
        "permission": acl.entry.permission.name,
    }


def create_acls(
    client: HttpClient, acls: Sequence[Acl], notice: Callable[[str], object], *, retry: bool = True
) -> None:
    """Create all of the ACLs that can apply. Raises RequestFailure if the cluster refuses one for another reason."""
    call = CALLS.batch_create_acls({"data": [acl_document(acl) for acl in acls]}, literal=True)
    try:
        ask_in_parts(client, call, repeatable=True, retry=retry)
    except RequestFailure as failure:
        if failure.error_code == NO_ACCESS_CONTROL:
            client.api.update_access_control({"control": "report"})
            notice(REPORTS_NOW)
            create_acls(client, acls, notice, retry=retry)
        elif failure.error_code != NEVER_APPLIES:
            raise
        elif len(acls) == 1:
            notice(printable(f"Skipped {acl_text(acls[0])}: {failure.message}"))
            _keep_closed(client, Acl(acls[0].pattern, PLACEHOLDER), notice, retry=retry)
        else:
            middle = len(acls) // 2
            create_acls(client, acls[:middle], notice, retry=retry)
            create_acls(client, acls[middle:], notice, retry=retry)


def _keep_closed(client: HttpClient, placeholder: Acl, notice: Callable[[str], object], *, retry: bool) -> None:
    """Create the placeholder if its resource has no ACL, and is therefore open (`allow.everyone.if.no.acl.found`)."""
    if never_applies(acl_flaw(placeholder)):
        return
    decision = client.api.check_acls(
        principal=PLACEHOLDER.principal,
        operation=Operation.DESCRIBE.name,
        resource_type=placeholder.pattern.resource_type.name,
        resource_name=placeholder.pattern.name,
    )
    if decision["is_allowed_by_acls"] and decision["acl"] is None:
        create_acls(client, [placeholder], notice, retry=retry)
        notice(printable(f"Created {acl_text(placeholder)}, because a resource without an ACL is open to everyone."))


def set_quotas(client: HttpClient, quotas: Sequence[AlteredQuota]) -> None:
    """Set the quotas. Raises RequestFailure if the cluster refuses any, unless a single one can never apply."""
    try:
        client.api.update_quotas({"data": quotas, "literal": True})
    except RequestFailure as failure:
        if failure.error_code != NEVER_APPLIES or len(quotas) > 1:
            raise
        current().notice(printable(f"Skipped the quota of {quotas[0]['entity']}: {failure.message}"))
