"""The schema registry without I/O: its state and rules, the framing of records, and the three formats.

`formats/` has Avro, JSON Schema and Protobuf, and is imported only by the worker processes.
"""
