"""Avro, JSON Schema and Protobuf. A client's schema or payload can keep this code busy for ever, so only the worker
process of `broker/schemas/` imports it.
"""
