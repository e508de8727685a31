"""The APIs of a node: HTTP and the Kafka protocol.

`server.py` is the entry of a node's process, and `served_node.py` starts and stops a node with its listeners.

- `http/` is the HTTP listener with its routes.
- `kafka/` is the Kafka listener with its APIs.
- `process/` has the parts of the process around the node, such as its identity, its certificates and systemd.
- `faults/` is what tests may break in the nodes of `kraft up --ephemeral`.
"""
