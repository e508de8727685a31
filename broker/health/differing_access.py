"""Names the access settings in which the nodes' files differ, and ACLs that no node enforces (pure, S35).

These findings are notices, because a rolling restart that changes a setting waits for a healthy cluster at each node.
`kraft doctor` counts them as problems.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Final

from broker.health.conditions import Condition, Finding
from broker.health.trouble_reasons import name_nodes
from metadata.access.access_state import AccessControl
from metadata.access.file_access import (
    ALLOW_EVERYONE,
    AUTHORIZER,
    DIGEST_PREFIX,
    ISSUER,
    AccessFile,
    access_files,
    acl_settings,
    allows_everyone,
    nodes_with_authorizer,
    shared_issuers,
    shares_authorizer,
)
from metadata.image import Image

MAKE_EQUAL: Final = "make the files equal, and restart the changed nodes"
CHOOSE_MODE: Final = "run `kraft acl enforce on`, or `kraft acl enforce off` if the cluster is meant to be open"
NOT_ENFORCED: Final = f"the cluster has ACLs, but no node enforces them: {CHOOSE_MODE}"
ONLY_REPORTED: Final = f"every client may do everything, because the mode report overrides {AUTHORIZER}: {CHOOSE_MODE}"
_SHOWN_CHARACTERS_MAX: Final = 200


def access_notices(image: Image) -> Iterator[Finding]:
    """Yield a notice for each access setting that differs, and one if the ACLs may be unenforced by mistake."""
    files = access_files(image.file_defaults)
    for name, text in access_differences(files).items():
        result = _result(name, files, image)
        problem = f"{text}, and {result}" if result else text
        yield Finding(Condition.ACCESS_SETTINGS_DIFFER, f"{problem}: {MAKE_EQUAL}", name)
    all_have_stated = bool(files) and all(
        broker.fenced or broker.broker_id in files for broker in image.brokers.values()
    )
    has_undecided_acls = image.access.control is None and len(image.access.acls) > 0
    if image.access.control is AccessControl.REPORT and nodes_with_authorizer(files):
        yield Finding(Condition.ACLS_NOT_ENFORCED, ONLY_REPORTED)
    if has_undecided_acls and all_have_stated and not nodes_with_authorizer(files):
        yield Finding(Condition.ACLS_NOT_ENFORCED, NOT_ENFORCED)


def access_differences(files: Mapping[int, AccessFile]) -> dict[str, str]:
    """Return a clause for each setting that differs, by its name. A file that does not state a name is left out."""
    nodes: defaultdict[str, dict[str, list[int]]] = defaultdict(dict)
    for node_id, file in sorted(files.items()):
        for name, value in file.items():
            nodes[name].setdefault(value, []).append(node_id)
    return {
        name: f"the nodes' files differ in {name} ({_values_text(name, by_value)})"
        for name, by_value in nodes.items()
        if len(by_value) > 1
    }


def _values_text(name: str, nodes_by_value: Mapping[str, list[int]]) -> str:
    parts: list[str] = []
    for value, node_ids in nodes_by_value.items():
        if name == AUTHORIZER:
            shown = "set" if value == "true" else "not set"
        elif value.startswith(DIGEST_PREFIX) or len(value) > _SHOWN_CHARACTERS_MAX:
            shown = "another value" if parts else "one value"
        else:
            shown = value or ("any" if name == ISSUER else "not set")
        parts.append(f"{shown} on {name_nodes(node_ids)}")
    return "; ".join(parts)


def _result(name: str, files: Mapping[int, AccessFile], image: Image) -> str:
    """Return what follows from a difference, or "" if each node simply uses its own value."""
    stored = image.access.control
    if name == AUTHORIZER and stored is not None:
        return f"`kraft acl enforce {stored.value}` overrides them"
    if name == AUTHORIZER and shares_authorizer(image.access):
        return f"the others enforce ACLs by the file of {_followed(nodes_with_authorizer(files), image)}"
    if name == AUTHORIZER:
        return "the others will enforce ACLs too as soon as the cluster has a user or an ACL"
    if name == ALLOW_EVERYONE:
        holds = allows_everyone(map(acl_settings, files.values()), is_stored=stored is not None)
        return (
            "resources without an ACL are open to everyone" if holds else "it is ignored, because too few files have it"
        )
    if name == ISSUER and (lender_ids := _issuer_lenders(files)):
        return f"the others take the issuer from the file of {_followed(lender_ids, image)}"
    return ""


def _issuer_lenders(files: Mapping[int, AccessFile]) -> list[int]:
    borrowers = [file for file in files.values() if not file.get(ISSUER)]
    return [node_id for node_id, file in files.items() if any(shared_issuers(own, [file]) for own in borrowers)]


def _followed(node_ids: list[int], image: Image) -> str:
    """Name the nodes whose files are followed. If all are down, say how their files can stop counting."""
    if all(image.brokers[node_id].fenced for node_id in node_ids):
        return f"{name_nodes(node_ids)} (down, but a file counts until `kraft broker remove`)"
    return name_nodes(node_ids)
