"""Serves the Kafka protocol to clients and to other brokers, from the same replicas that the HTTP API uses.

`listener.py` accepts connections, `connection.py` serves one, and `registry.py` finds each API's handler. A handler's
file declares the API with `@kafka_api` (`declaration.py`).

- Handlers: `records/`, `groups/`, `shares/` (queues), `transactions/`, `admin/` and `login/` (SASL).
- `rights/` checks a request's permissions.
- `order/` decides which requests of a connection wait for each other.
- `lists/` divides or refuses requests with long lists.
- `flow/` is flow control: memory, quotas and pauses.
"""
