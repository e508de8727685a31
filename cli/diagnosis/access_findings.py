"""What `kraft doctor` finds in a running cluster's rules of access, and what changes when its nodes are upgraded."""

from collections.abc import Iterator, Mapping
from typing import Final

from broker.configuration.config_values import is_unprotected_url
from broker.configuration.from_kafka.start_refusals import start_refusals
from cli.access import acl_words, quota
from cli.client.http_client import HttpClient
from cli.diagnosis.finding import Finding
from cli.terminal.failure import Failure
from kraft_log.api_types import AclData
from metadata.access.file_access import ALLOW_EVERYONE, KEYS_URL
from metadata.access.user_names import RESERVED

NAMED_MAX: Final = 10
NO_START: Final = "a node of 0.15.0 or later does not start with this"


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


def setting_findings(node_id: int, settings: Mapping[str, str]) -> Iterator[Finding]:
    """Yield the settings of a running node with which it would not start again. Only earlier releases have any."""
    for text in start_refusals(settings, []):
        yield Finding.of_text("settings", f"{text}; {NO_START}", node_id)


def upgrade_notices(settings: Mapping[str, str], protocols: Mapping[str, str]) -> Iterator[str]:
    """Yield whom a node of 0.14.0 lets in that it will keep out after its upgrade.

    `settings` are the node's own, and `protocols` has the security protocol of each of its Kafka listeners.
    """
    after = "after the upgrade to 0.15.0"
    needs_certificates = settings.get("ssl.client.auth") == "required"
    if all(
        protocol.startswith("SASL") or (protocol == "SSL" and needs_certificates) for protocol in protocols.values()
    ):
        yield f"{after}, HTTP clients on a node's own machine must log in, unless ACLs decide: see http.anonymous"
    if settings.get(ALLOW_EVERYONE) == "true":
        yield f"{after}, {ALLOW_EVERYONE} no longer lets HTTP clients in that must log in: see http.anonymous"
    if settings.get("insecure.listeners") == "true" and set(protocols.values()) != {"PLAINTEXT"}:
        keys = ", and the keys of tokens need https://" if is_unprotected_url(settings.get(KEYS_URL, "")) else ""
        waivers = "KAFKA_INSECURE_LISTENERS=true and KAFKA_HTTP_ANONYMOUS=any"
        yield f"{after}, HTTP clients of a container must log in{keys}, unless you set {waivers}"
    if settings.get("remote.storage.url", "").startswith(("/", "file:")):
        yield f"{after}, a node closes the folder of remote.storage.url to all accounts outside its group"
    if settings.get(KEYS_URL):
        yield f"{after}, a token no longer logs in under a name in `kraft user list`"
