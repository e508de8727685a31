"""The cluster metadata: topics, partitions and brokers, and the rules by which they change.

The active controller decides each change (`deciding/`), and the quorum orders the encoded proposals (`commands`,
`codec`). Every node then applies them (`applying/`), and gets a new `Image` and a `Delta`. The package is pure: it has
no clock, no random numbers and no I/O.

`access/` has users, ACLs and quotas, and `remote/` has the state of tiered storage. `features` says which metadata
version each feature needs.
"""
