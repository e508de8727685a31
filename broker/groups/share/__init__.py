"""Share groups at their coordinator (KIP-932): members, and the stored state of their partitions."""
