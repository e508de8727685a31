"""Fetches the records of `kraft consume`.

`consumer.py` reads without a group, `command_member.py` as a member of a group, and `topic_drain.py` from stored
positions up to the present ends. Each `printed_*.py` prints the records of one of them, and `record_search.py` filters.
"""
