"""Consumer lag in time: the age of a group's oldest unread record, and how long its commit has stood still.

- `standstill.py` has the rules for one partition of one group (pure), and `watched_group.py` those for a group.
- `watch.py` drives them at the coordinator.
- `unread_records.py` finds the first unread record at the partition's leader.
- `start_offsets.py` remembers where the consumers without a commit have begun.
- `copies.py` keeps the measured times on the other brokers, for the group's next coordinator.
"""
