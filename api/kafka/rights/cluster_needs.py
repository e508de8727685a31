"""The rights that the APIs for the cluster, its brokers and configs need.

The configs of a topic or a group need rights on that topic or group. Everything else needs rights on the cluster.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final

from msgspec import structs

from api.kafka.rights.metadata_needs import cluster_operations
from api.kafka.rights.needs import Needs, Remainder, Verdict, divide, without
from api.kafka.rights.rights import Rights
from metadata.access.acls import CLUSTER_NAME, Operation, ResourceType
from metadata.group_configs import topic_to_write
from wire.errors import RefusedError
from wire.messages import config_resources
from wire.messages.alter_client_quotas import (
    AlterClientQuotasRequest,
    AlterClientQuotasResponse,
    QuotaAlterationResult,
)
from wire.messages.alter_configs import AlterConfigsResourceResponse
from wire.messages.alter_replica_log_dirs import (
    AlterReplicaLogDirPartitionResult,
    AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
    AlterReplicaLogDirTopicResult,
)
from wire.messages.alter_user_scram_credentials import (
    AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult,
)
from wire.messages.create_acls import AclCreationResult, CreateAclsRequest, CreateAclsResponse
from wire.messages.delete_acls import DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse
from wire.messages.describe_cluster import DescribeClusterRequest, DescribeClusterResponse
from wire.messages.describe_configs import DescribeConfigsResult
from wire.messages.elect_leaders import (
    ElectLeadersRequest,
    ElectLeadersResponse,
    PartitionResult,
    ReplicaElectionResult,
)
from wire.messages.incremental_alter_configs import DELETE
from wire.messages.incremental_alter_configs import AlterableConfig as IncrementalChange
from wire.messages.incremental_alter_configs import (
    AlterConfigsResourceResponse as IncrementalAlterConfigsResourceResponse,
)
from wire.schema import Message

CONFIGURED: Final = {
    config_resources.TOPIC: ResourceType.TOPIC,
    config_resources.GROUP: ResourceType.GROUP,
    config_resources.BROKER: ResourceType.CLUSTER,
    config_resources.BROKER_LOGGER: ResourceType.CLUSTER,
    config_resources.CLIENT_METRICS: ResourceType.CLUSTER,
}


def describe_cluster(rights: Rights, _: int, request: DescribeClusterRequest) -> Remainder | None:
    """Require no right. If the client asks for it, put the operations that it may do on the cluster into the answer."""
    if not request.include_cluster_authorized_operations:
        return None

    def complete(answer: DescribeClusterResponse) -> DescribeClusterResponse:
        if answer.error_code:
            return answer
        return structs.replace(answer, cluster_authorized_operations=cluster_operations(rights))

    return Remainder(request, complete)


# -- configs


def _configs(operation: Operation, answers: str, answer: Callable[[int, str | None, int, str], Message]) -> Needs:
    """Return the check for an API of configs, which requires the operation on each resource of the request.

    `answer` builds the entry for a refused resource from the error code, the message, and the resource's type and name.
    These entries are added to the response's field `answers`.
    """

    def refusal(rights: Rights, resource: Any) -> RefusedError | None:
        resource_type = CONFIGURED.get(resource.resource_type)
        if resource_type is None:
            return None  # the handler refuses unknown types
        name = CLUSTER_NAME if resource_type is ResourceType.CLUSTER else resource.resource_name
        refused = rights.refusal(operation, resource_type, name)
        if refused is None and (operation, resource_type) == (Operation.ALTER_CONFIGS, ResourceType.GROUP):
            return _dead_letters_refusal(rights, name, resource.configs)
        return refused

    def needs(rights: Rights, _: int, request: Any) -> Remainder | None:
        allowed, refused = divide(request.resources, lambda resource: refusal(rights, resource))
        if not refused:
            return None
        refusals = [answer(error.code, error.message, one.resource_type, one.resource_name) for one, error in refused]
        return without(request, "resources", allowed, answers, refusals)

    return needs


def _dead_letters_refusal(rights: Rights, group_id: str, changes: Iterable[Any]) -> RefusedError | None:
    """Return a refusal if the changes give the group a topic for dead letters that the client may not write to."""
    own = rights.image.group_configs.get(group_id, {})
    for change in changes:
        is_deleted = isinstance(change, IncrementalChange) and change.config_operation == DELETE
        topic = topic_to_write(group_id, own, change.name, None if is_deleted else change.value)
        if topic is not None and (refused := rights.refusal(Operation.WRITE, ResourceType.TOPIC, topic)) is not None:
            return refused
    return None


describe_configs: Final[Needs] = _configs(Operation.DESCRIBE_CONFIGS, "results", DescribeConfigsResult)
alter_configs: Final[Needs] = _configs(Operation.ALTER_CONFIGS, "responses", AlterConfigsResourceResponse)
incremental_alter_configs: Final[Needs] = _configs(
    Operation.ALTER_CONFIGS, "responses", IncrementalAlterConfigsResourceResponse
)


# -- ALTER on the cluster, with a refusal for each part of the request


def create_acls(rights: Rights, _: int, request: CreateAclsRequest) -> Verdict:
    refused = rights.refusal(Operation.ALTER, ResourceType.CLUSTER)
    if refused is None:
        return None
    return CreateAclsResponse(results=[AclCreationResult(refused.code, refused.message)] * len(request.creations))


def delete_acls(rights: Rights, _: int, request: DeleteAclsRequest) -> Verdict:
    refused = rights.refusal(Operation.ALTER, ResourceType.CLUSTER)
    if refused is None:
        return None
    result = DeleteAclsFilterResult(refused.code, refused.message)
    return DeleteAclsResponse(filter_results=[result] * len(request.filters))


def alter_client_quotas(rights: Rights, _: int, request: AlterClientQuotasRequest) -> Verdict:
    refused = rights.refusal(Operation.ALTER_CONFIGS, ResourceType.CLUSTER)
    if refused is None:
        return None
    results = [QuotaAlterationResult(refused.code, refused.message, entry.entity) for entry in request.entries]
    return AlterClientQuotasResponse(entries=results)


def alter_user_scram_credentials(rights: Rights, _: int, request: AlterUserScramCredentialsRequest) -> Verdict:
    refused = rights.refusal(Operation.ALTER, ResourceType.CLUSTER)
    if refused is None:
        return None
    names = dict.fromkeys([*(one.name for one in request.deletions), *(one.name for one in request.upsertions)])
    return AlterUserScramCredentialsResponse(
        results=[AlterUserScramCredentialsResult(name, refused.code, refused.message) for name in names]
    )


def elect_leaders(rights: Rights, _: int, request: ElectLeadersRequest) -> Verdict:
    refused = rights.refusal(Operation.ALTER, ResourceType.CLUSTER)
    if refused is None:
        return None
    results = [
        ReplicaElectionResult(
            topic.topic, [PartitionResult(index, refused.code, refused.message) for index in topic.partitions]
        )
        for topic in request.topic_partitions or ()
    ]
    return ElectLeadersResponse(error_code=refused.code, replica_election_results=results)


def alter_replica_log_dirs(rights: Rights, _: int, request: AlterReplicaLogDirsRequest) -> Verdict:
    refused = rights.refusal(Operation.ALTER, ResourceType.CLUSTER)
    if refused is None:
        return None
    results = [
        AlterReplicaLogDirTopicResult(
            topic.name, [AlterReplicaLogDirPartitionResult(index, refused.code) for index in topic.partitions]
        )
        for directory in request.dirs
        for topic in directory.topics
    ]
    return AlterReplicaLogDirsResponse(results=results)
