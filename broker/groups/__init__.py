"""The coordinators of classic groups, consumer groups (KIP-848) and share groups: the pure core and its driver.

`group.py` is the interface of all kinds of groups, and `journal.py` stores the changes of the two newer kinds.

- `classic/` is the classic protocol, in which a member assigns the partitions.
- `consumer/` is the protocol of KIP-848, in which the coordinator assigns them.
- `share/` has the members and the stored state of share groups.
- `assigning/` has the assignors that a coordinator runs.
- `lag/` measures the lag in time, and finds stuck partitions.
"""
