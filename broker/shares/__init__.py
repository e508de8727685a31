"""Share groups as queues (KIP-932): leaders give out records under locks, and coordinators store the state.

`admin/` serves operators: reports, health, and actions on jobs and dead letters. `retention/` decides which
records stay for the queues, and `usage/` reports who uses a topic.
"""
