"""The consequences of removing brokers."""

from collections.abc import AsyncIterator, Iterator, Sequence

from api.http.access.rights import client_rights
from api.http.routing.consequences import BrokerRemoval, Consequence, caused_by, loss_later, protection_ends
from broker.health.differing_access import access_differences
from broker.health.trouble_reasons import name_nodes
from broker.node import Node
from metadata.access.access_state import AccessControl
from metadata.access.acls import CLUSTER_NAME, Operation, ResourceType
from metadata.access.file_access import (
    ALLOW_EVERYONE,
    AUTHORIZER,
    ISSUER,
    SUPER_USERS,
    access_files,
    acl_settings,
    allows_everyone,
    shared_issuers,
)
from metadata.broker_settings import CLUSTER_WIDE
from metadata.file_defaults import FILE_DEFAULTS, assignment, most_cautious


async def judge_broker_removals(node: Node, proposals: Sequence[BrokerRemoval]) -> AsyncIterator[Consequence]:
    """Return the settings that only the files of these brokers keep as cautious as they are (S32, S35)."""
    removed_ids = {proposal.broker_id for proposal in proposals}
    without = f"Without {name_nodes(sorted(removed_ids))}"
    found = [
        *(protection_ends(f"{without}, {text}") for text in _openings(node, removed_ids)),
        *(loss_later(f"{without}, {text}") for text in _changed_defaults(node, removed_ids)),
    ]
    if found and not client_rights().may(Operation.DESCRIBE_CONFIGS, ResourceType.CLUSTER, CLUSTER_NAME):
        found = [protection_ends(f"{without}, settings that you may not describe become less cautious.")]
    for consequence in caused_by(proposals, found):
        yield consequence


def _changed_defaults(node: Node, removed_ids: set[int]) -> Iterator[str]:
    files = node.image.file_defaults
    staying = [file for node_id, file in files.items() if node_id not in removed_ids]
    dynamic = node.image.broker_configs.get(CLUSTER_WIDE, {})
    for name, default in FILE_DEFAULTS.items():
        if not staying or default.choose is None or default.key in dynamic:
            continue
        before = most_cautious(name, files.values())
        after = most_cautious(name, staying)
        if before != after:
            yield (
                f"{assignment(name, after)} replaces {assignment(name, before)} at once, wherever a topic or group has "
                "no value of its own."
            )


def _openings(node: Node, removed_ids: set[int]) -> Iterator[str]:
    """Yield each way in which the other nodes would let other clients in."""
    files = access_files(node.image.file_defaults)
    staying = [file for node_id, file in files.items() if node_id not in removed_ids]
    if not staying or not access_differences(files):
        return
    is_stored = node.image.access.control is not None
    before = [acl_settings(file) for file in files.values()]
    after = [acl_settings(file) for file in staying]
    loses_authorizer = any(file.has_authorizer for file in before) and not any(file.has_authorizer for file in after)
    opens_to_everyone = allows_everyone(after, is_stored=is_stored) and not allows_everyone(before, is_stored=is_stored)
    if node.authorizer.control is AccessControl.ON:
        if loses_authorizer and not is_stored:
            yield (
                f"no file has {AUTHORIZER}, so every client may do everything at once. "
                "To keep the ACLs enforced, first run `kraft acl grant NAME admin` and `kraft acl enforce on`."
            )
        elif opens_to_everyone:
            yield f"{ALLOW_EVERYONE}=true comes into force, which opens every resource that has no ACL."
        if any(file.super_users for file in before) and not any(file.super_users for file in after):
            yield f"no file has {SUPER_USERS}, so only ACLs can make a user an administrator."
    if any(shared_issuers(own, files.values()) and not shared_issuers(own, staying) for own in staying):
        yield f"the nodes that name no single {ISSUER} accept tokens of any issuer."
