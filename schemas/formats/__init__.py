"""The three schema formats: Avro, JSON Schema and Protobuf.

Only the worker processes of `broker/schemas/` import this package, because a client's schema or payload can keep this
code busy for ever.
"""
