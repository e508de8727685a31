"""The command line. It talks HTTP to any cluster, and runs the nodes of a local one.

`main.py` names the file of each command. The package imports the server's packages only to work with a node's files
(settings, certificates and logs), with backups and with schemas, and to read the source of a mirror.

Several commands share these folders:
- `changes/` asks before a change, and sends the changes that several commands make.
- `client/` finds a cluster and sends requests to it.
- `local/` runs nodes on this machine.
- `node_settings/` compares the settings in the files of a cluster's nodes.
- `records/` reads, prints and writes records.
- `security/` has certificates and credentials.
- `terminal/` has the shared options, output and failures.

A command that has modules of its own lies in their folder:
- `access/`: `kraft user`, `kraft acl` and `kraft quota`.
- `applying/`: `kraft apply`.
- `backups/`: `kraft backup` and `kraft restore`.
- `diagnosis/`: `kraft status` and `kraft doctor`.
- `ephemeral/`: `kraft up --ephemeral`.
- `jobs/`: `kraft work`, `kraft outbox`, `kraft inbox` and `kraft group retry`.
- `kafka_tools/`: `kraft shims`, and Kafka's tools.
- `machines/`: `kraft init`.
- `membership/`: `kraft node`.
- `mirroring/`: `kraft mirror`.
- `monitor/`: `kraft top`.
- `partitions/`: `kraft partition`.
- `schemas/`: `kraft schema`.
"""
