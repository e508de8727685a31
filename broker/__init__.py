"""A node of the cluster: configuration, replicas, controller, consumer groups.

`node.py` builds the parts of a node, which see it as a `NodeContext` (`node_context.py`). The package serves no client
directly, and uses HTTP only to fetch the keys of a token provider.

The node and the cluster:
- `configuration/`: the node's settings.
- `formation/`: the first start of a node.
- `location/`: whether the node's directory was copied or moved.
- `controller/`: the active controller, and the broker's requests to it.
- `recovering/`: `kraft quorum recover`.
- `calls/`: calls between brokers, and the links that carry forwarded records.
- `access/`: authentication by password, token or certificate, and authorization.
- `health/`: the health of the cluster. `conditions.py` names all that it can report.
- `refusals/`: the traces of refused webhooks and log lines, whose senders may lose their data.

Partitions:
- `replication/`: leaders, followers and their fetchers.
- `fetches/`: the fetches that a leader serves.
- `search/`: which records match a search.
- `appends/`: appends at the leader of any partition, in a transaction or not.
- `handovers/`: when and how a broker gives its leaderships away.
- `disks/`: log directories, with their proofs, free space, fsync times, retention and compaction.
- `repair/`: the scrub, the repair of damaged batches from other replicas, and accepted losses.
- `remote/`: tiered storage, with its uploads, reads, checkpoints, sweep and repairs.
- `backups/`: the node's part in backup and restore.
- `comparing/`: whether the replicas of a partition have the same records, for `kraft log verify`.

Coordinators:
- `coordination/`: what all coordinators share, which is a replicated log as their state.
- `groups/`: the coordinators of consumer groups and share groups.
- `shares/`: queues, which are share groups at the leaders of partitions, and the driver of `groups/share/`.
- `transactions/`: their coordinators, and the leaders' verification and markers.
- `schedules/`: scheduled records, with their coordinators, and the tickets that make each delivery happen once.
- `schemas/`: the registry's coordinator, each node's cache, validation, and the worker processes.
"""
