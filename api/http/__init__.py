"""The HTTP API: the resources of Confluent's REST API v3, the v2 routes on the same handlers, and reads by offset.

`listener.py` accepts connections, and `routes.py` lists the files whose handlers declare the routes.

All routes share these folders:
- `routing/` declares routes, and brings each request to its handler.
- `forwarding/` brings a request to the node that must serve it.
- `protocol/` has bodies, query parameters, media types and errors.
- `hints/` adds the request that works to the error about a guessed URL or body.
- `access/` has logins, permissions and quotas.
- `dialects/` has what differs between the REST proxies whose v2 routes Kraft serves.
- `openapi/` describes the routes for clients.

The other folders hold the handlers:
- Records: `writes/`, `reads/`, `streams/`, `atomic/` (atomic batches) and `schedules/` (scheduled records).
- Consuming: `groups/` (consumer groups), `consumers/` (the instances of REST v2) and `shares/` (queues).
- Administration: `topics/`, `cluster/`, `transactions/`, `previews/` (what a change would delete) and `backups/`
  (backup, restore and mirror).
- `schemas/` is the schema registry, `metrics/` serves Prometheus, and `console/` has the pages for a browser.
"""
