"""Types with limits for every decoded field; the decoder refuses values outside them.

Invariant: no struct of this package has an unbounded `int`, `str` or tuple that comes from a peer, a disk or a client.
"""

from typing import Annotated, Final

from msgspec import Meta

from metadata.integers import MAX_INT32, MAX_INT64
from metadata.topic_configs import MAX_CONFIG_VALUE

MAX_PARTITIONS_PER_TOPIC: Final = 10_000
MAX_REPLICAS: Final = 100
MAX_DIRECTORIES: Final = 100
MAX_CONFIGS: Final = 200
MAX_LISTENERS: Final = 16
MAX_GROUP_ID_CHARACTERS: Final = 1024
"""The longest id of a group that has settings or is named in an HTTP request."""
MAX_COMMAND_BYTES: Final = 512 * 1024
ANSWERS_KEPT: Final = 1024
PRODUCER_IDS_A_BLOCK: Final = 1000
"""How many producer ids a broker gets at a time, as in Kafka's `ProducerIdsBlock`."""
MAX_CHANGES_PER_COMMAND: Final = 2_000
"""The most partitions that one command changes. At about 100 bytes each, they fit into `MAX_COMMAND_BYTES`."""

MAX_ACLS_PER_COMMAND: Final = 1_000
"""The most ACLs that one command adds or removes, and also the most quotas that one command changes."""

BrokerIdField = Annotated[int, Meta(ge=0, le=MAX_INT32)]
OptionalBrokerIdField = Annotated[int, Meta(ge=-1, le=MAX_INT32)]
"""A broker id, or -1 for no broker."""
EpochField = Annotated[int, Meta(ge=-1, le=MAX_INT64)]
"""A broker, leader or partition epoch; -1 stands for none."""
LogIndexField = Annotated[int, Meta(ge=0, le=MAX_INT64)]
PartitionIndexField = Annotated[int, Meta(ge=0, lt=MAX_PARTITIONS_PER_TOPIC)]
SequenceField = Annotated[int, Meta(ge=0, le=MAX_INT64)]
PortField = Annotated[int, Meta(ge=1, le=65535)]
ProducerIdField = Annotated[int, Meta(ge=0, le=MAX_INT64)]
BytesField = Annotated[int, Meta(ge=0, le=MAX_INT64)]
BytesPerSecondField = Annotated[int, Meta(ge=1, le=MAX_INT64)]
WallTimeField = Annotated[int, Meta(ge=0, le=MAX_INT64)]
SignedInt64Field = Annotated[int, Meta(ge=-MAX_INT64 - 1, le=MAX_INT64)]
MillisecondsField = Annotated[int, Meta(ge=0, le=MAX_INT64)]
VersionField = Annotated[int, Meta(ge=0, le=32767)]
CountField = Annotated[int, Meta(ge=0, le=MAX_INT32)]
SignedInt32Field = Annotated[int, Meta(ge=-MAX_INT32 - 1, le=MAX_INT32)]
"""A number from a client. The decoder accepts any 32-bit value, and the rules of the request check it later."""

TopicNameField = Annotated[str, Meta(min_length=1, max_length=249)]
RequestedNameField = Annotated[str, Meta(max_length=1024)]
"""A topic name from a request. It may be longer than a valid name, so that the refusal can give the reason."""
GroupIdField = Annotated[str, Meta(min_length=1, max_length=MAX_GROUP_ID_CHARACTERS)]
RequestedGroupIdField = Annotated[str, Meta(max_length=32767)]
ClusterIdField = Annotated[str, Meta(min_length=1, max_length=128)]
HostField = Annotated[str, Meta(min_length=1, max_length=255)]
ListenerNameField = Annotated[str, Meta(min_length=1, max_length=249)]
RackField = Annotated[str, Meta(min_length=1, max_length=249)]
ConfigNameField = Annotated[str, Meta(max_length=249)]
ConfigValueField = Annotated[str, Meta(max_length=MAX_CONFIG_VALUE)]
MessageField = Annotated[str, Meta(max_length=4096)]

MAX_MESSAGE_CHARACTERS: Final = 4096
