"""The private part of the client, which `Client`, `AsyncClient` and the command line share.

A call of a client begins in the folder of its feature:
- `producing/`: `send` and `schedule`.
- `consuming/`: `read` and `consume`.
- `batch.py`: `atomic`, which can both write records and commit a consumer's offsets.
- `queues/`: `declare_queue` and `work`.
- `tasks/`: Python functions as the jobs of a queue.
- `outbox/`: rows in the application's database, and their relay.
- `inbox/`: records that are applied to the application's database. `databases/` runs the statements of both.
- `hosting/`: the processes in which the command runs an application's jobs, relay or inbox.

All features reach the cluster through these folders:
- `access/` finds the cluster and logs in. Nodes share its reader of properties files.
- `protocol/` describes requests and responses, and has the rules for retries. It does no I/O.
- `requests/` chooses the node for a request, and sends it by those rules.
- `links/` adapts the size and the timing of transfers to a slow or long link.
- `runtimes/` does the I/O, with threads or with asyncio.
"""
