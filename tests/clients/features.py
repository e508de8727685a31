"""The rows and columns of docs/reference/kafka-compatibility.md: the tested clients and features."""

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
ACKS = ("0", "1", "all")
MECHANISMS = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER")

CLIENTS = {
    "confluent-kafka": "Python, on librdkafka",
    "aiokafka": "Python, asyncio",
    "kafka-python": "Python",
    "kcat": "command line, on librdkafka",
    "kafkajs": "Node.js",
    "franz-go": "Go",
    "kafka-go": "Go",
    "java": "Kafka's own client",
}
"""Name of the client -> what it is."""

FEATURES = {
    **{f"compression {codec}": f"produce, `compression.type={codec}`" for codec in CODECS},
    **{f"acks {acks}": f"produce, `acks={acks}`" for acks in ACKS},
    "idempotent": "produce, idempotent",
    "odd records": "headers, timestamps, and null or empty keys and values",
    "large": "values of 1 MB",
    "seek": "consume from any offset, by assignment",
    "times": "find the first and last offset, and offsets by time",
    "compacted": "read a compacted topic that has emptied batches",
    "pause": "pause and resume a partition",
    "group": "a group: members join and leave",
    "cooperative": "a group: cooperative rebalancing",
    "death": "a group: a member is killed",
    "resume": "a group: commit, and resume at the committed offset",
    "consumer protocol": "KIP-848: members join and leave, and members and the coordinator are killed",
    "consumer conversion": "KIP-848: a classic group changes its protocol member by member, and back",
    "consumer beside": "KIP-848: a classic member joins a `consumer` group",
    "consumer transactions": "KIP-848: copy a topic exactly once, while members and the coordinator are killed",
    "leader killed": "the leader is killed while an idempotent producer writes",
    "coordinator killed": "the coordinator is killed while a group reads",
    "follower killed": "read from a follower with `client.rack`, and the follower is killed",
    "share group": "a share group: a worker is killed, then a leader",
    "transaction commit": "transactions: commit",
    "transaction abort": "transactions: abort",
    "read committed": "transactions: `read_committed`",
    "transaction offsets": "transactions: with a group's offsets",
    "transaction fencing": "transactions: a new producer fences the old one",
    "transaction timeout": "transactions: timeout",
    "killed coordinator": "transactions: the coordinator is killed during a transaction",
    "killed leader": "transactions: a leader is killed during a transaction",
    "series": "transactions: a node is killed during a series of transactions",
    "topics": "admin: create, list, describe, delete topics",
    "partitions": "admin: more partitions",
    "configs": "admin: show and change a topic's settings",
    "groups": "admin: list, describe, delete groups",
    "delete records": "admin: delete records",
    "cluster": "admin: describe the cluster",
    **{f"login {mechanism}": f"log in by `{mechanism}`" for mechanism in MECHANISMS},
    "each other": "reads what all other clients and HTTP wrote, byte for byte",
}
"""Key of the feature, as in the tests' markers -> its row."""
