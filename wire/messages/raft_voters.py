"""AddRaftVoter and RemoveRaftVoter: change the voters of the metadata quorum (KIP-853)."""

from typing import Annotated, ClassVar
from uuid import UUID

from wire.messages.api import Api, ApiKey
from wire.schema import NO_UUID, Int16, Int32, Message, UInt16, Versions, empty, since

ADD_VERSIONS = Versions(0, 1, flexible_from=0)
REMOVE_VERSIONS = Versions(0, 0, flexible_from=0)


class Listener(Message, frozen=True):
    name: str = ""
    host: str = ""
    port: UInt16 = 0


class AddRaftVoterRequest(Message, frozen=True):
    wire_versions: ClassVar = ADD_VERSIONS

    cluster_id: str | None = ""
    timeout_ms: Int32 = 0
    voter_id: Int32 = 0
    voter_directory_id: UUID = NO_UUID
    listeners: list[Listener] = empty()
    ack_when_committed: Annotated[bool, since(1)] = True


class AddRaftVoterResponse(Message, frozen=True):
    wire_versions: ClassVar = ADD_VERSIONS

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = ""


class RemoveRaftVoterRequest(Message, frozen=True):
    wire_versions: ClassVar = REMOVE_VERSIONS

    cluster_id: str | None = ""
    voter_id: Int32 = 0
    voter_directory_id: UUID = NO_UUID


class RemoveRaftVoterResponse(Message, frozen=True):
    wire_versions: ClassVar = REMOVE_VERSIONS

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = ""


ADD_RAFT_VOTER = Api(ApiKey.ADD_RAFT_VOTER, AddRaftVoterRequest, AddRaftVoterResponse)
REMOVE_RAFT_VOTER = Api(ApiKey.REMOVE_RAFT_VOTER, RemoveRaftVoterRequest, RemoveRaftVoterResponse)
