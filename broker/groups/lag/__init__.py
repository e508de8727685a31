"""Consumer lag in records and in time, and the groups that are stuck or gone.

- `standstill.py` has the rules for one partition of one group (pure), and `watched_group.py` those for a group.
- `presence.py` decides whether a group is a service, and which topics it has left.
- `inboxes.py` reads an inbox's parked records and stopped partitions from its commits (pure).
- `watch.py` drives them at the coordinator, and `notices.py` has its texts.
- `unread_records.py` finds the first unread record at the partition's leader.
- `copies.py` keeps the measured times on the other brokers, for the group's next coordinator.
"""
