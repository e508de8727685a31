"""What `kraft doctor` finds in a running cluster's rules of access, and in its nodes' settings of access."""

from typing import Final

from cli.access import acl_words, quota
from cli.client.http_client import HttpClient
from cli.diagnosis.finding import Finding
from cli.terminal.failure import Failure
from kraft_log.api_types import AclData
from metadata.access.user_names import RESERVED

NAMED_MAX: Final = 10
NO_START: Final = "a node does not start with this"


def read_rules(client: HttpClient, *, has_only_passwords: bool) -> tuple[list[Finding], list[str]]:
    """Return findings for the rules that can never apply, and a notice for permissions that await a new user.

    A cluster that can't list its rules must still get its other checks, so this raises no Failure.
    """
    findings = []
    notices = []
    api = client.api.using(retry=False)
    try:
        acls = api.list_acls()["data"]
        if problem := acl_words.unmatched_problem(acls):
            findings.append(Finding("cluster", problem, acl_words.UNMATCHED_ADVICE))
        users = {user["user_name"] for user in api.list_users()["data"]}
        if has_only_passwords and (names := _names_without_user(acls, users)):
            advice = "whoever gets such a name inherits them, so remove them with kraft acl revoke NAME"
            notices.append(f"ACLs allow something to {_listed(names)}, which no user is called: {advice}")
        if problem := quota.unmatched_quotas_problem(api.list_quotas()["data"]):
            findings.append(Finding("cluster", problem, quota.UNMATCHED_ADVICE))
    except Failure:
        pass
    return findings, notices


def _names_without_user(acls: list[AclData], users: set[str]) -> set[str]:
    allowed = {acl["principal"] for acl in acls if acl["permission"] == "ALLOW" and not acl_words.why_unmatched(acl)}
    return {principal.removeprefix("User:") for principal in allowed} - users - RESERVED.keys()


def _listed(names: set[str]) -> str:
    more = f" and {len(names) - NAMED_MAX} more" if len(names) > NAMED_MAX else ""
    return ", ".join(map(repr, sorted(names)[:NAMED_MAX])) + more
