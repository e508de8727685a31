"""The private part of the client, which `Client`, `AsyncClient` and the command line share.

A call of a client begins in the folder of its feature:
- `producing/`: `send`, `atomic` and `schedule`.
- `consuming/`: `read` and `consume`.
- `queues/`: `declare_queue` and `work`.
- `tasks/`: Python functions as the jobs of a queue.

All features reach the cluster through these folders:
- `access/` finds the cluster and logs in. Nodes share its reader of properties files.
- `requests/` builds a request, chooses its node, and retries it.
- `links/` adapts time limits and the sizes of transfers to a slow or long link.
- `runtimes/` does the I/O, with threads or with asyncio.
"""
