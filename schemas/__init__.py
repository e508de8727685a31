"""The schema registry without I/O: its state and rules, the framing of records, and the three formats."""
