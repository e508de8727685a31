"""Finds damaged batches in this broker's logs, and repairs them from other replicas.

Damage loses nothing while any replica has the same batch, and otherwise only that batch (S18).

A reader, the cleaner or `scrubber.py` finds a gap. The table in `core.py` names the replica's next step, and
`repairs.py` takes it:

- `gap_repair.py` gets the gap's batches through `donors.py`, and `log_writes.py` writes them.
- `whole_copies.py` has the replica copy its leader's whole log.

`full_followers.py` uses such a copy to free an intact, compacted log that has filled a follower's disk (L12).
`producer_snapshots.py` gives a replica that begins an empty log its leader's producers (S13).

`kraft partition repair` lets an operator accept a loss: `accepted_losses.py` gives up a gap, and `lost_ends.py` the end
of a log. `findings.py` has the texts with which health reports damage.
"""
