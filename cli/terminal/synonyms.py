"""The words that people know from Kafka's tools, rpk, kcat, Docker and kubectl, and what Kraft calls those things.

A synonym is never run. It only chooses the hint in a usage error (`suggestions.py`).
"""

from typing import Final

from cli.terminal.advice import START, STOP

ANYWHERE: Final = "*"
"""The entries under this key apply to every command that has the subcommand or the option which they suggest."""

_LOGS: Final = (
    "A node of kraft up logs to a file such as kraft-data/node-1/kraft.log. Under systemd: journalctl -u kraft"
)
_NODES: Final = {
    START: "start up",
    STOP: "stop down kill",
    "To restart a node, run: kraft down --node 1 && kraft up --node 1": "restart",
    _LOGS: "log",
    "kraft status": "status health info describe metadata",
    "kraft broker list": "list ls get ps node broker member",
    "kraft up --add 1": "add add-node scale grow",
}
_TOPIC_SETTINGS: Final = {
    "-c retention.ms=DURATION": "--retention --retention-ms --retention.ms --ttl",
    "-c retention.bytes=SIZE": "--retention-bytes",
    "-c cleanup.policy=compact": "--compact --compacted --cleanup-policy",
}

SYNONYMS: Final[dict[str, dict[str, str]]] = {
    ANYWHERE: {
        "create": "add new make",
        "list": "ls ps get",
        "describe": "show info get inspect status stat offset",
        "config": "alter alter-config edit set update configure setting",
        "delete": "rm del remove drop destroy",
        "--bootstrap-server": "--brokers --broker --broker-list --bootstrap --server --url --host --port --zookeeper",
        "--command-config": "--consumer.config --producer.config -X",
        "--format json": "--json --output -o -J",
        "--format wide": "--wide --verbose -v",
        "--yes": "--force",
        "--user": "--username -u",
        "--replication-factor": "--replicas --rf",
        "--partitions": "--num-partitions --partition-count",
        "--config KEY=VALUE": "--set --add-config --topic-config",
        "--num": "--max-messages --max-records --max --count --limit --head -c",
        "--group": "--group-id --consumer-group --queue -G",
        "--timeout": "--timeout-ms",
        "--internal": "--all -a",
        "--watch": "--follow -w",
        "--validate-only": "--dry-run",
        "--if-not-exists": "--exist-ok",
    },
    "kraft": {
        "To start a cluster, run: kraft up": "start run serve server",
        "To stop the cluster, run: kraft down": "stop kill shutdown",
        "To restart the cluster, run: kraft down && kraft up": "restart",
        _LOGS: "logs",
        "To open the web console, run: kraft open": "console ui dashboard web",
        "A queue is a group: kraft work runs its jobs, and kraft group manages it.": "queue task",
        "The console has the manual: run kraft open. The end of kraft --help names a cheat sheet.": "doc manual man",
        "produce": "send publish pub write put push enqueue console-producer -P",
        "consume": "tail head read cat peek fetch subscribe sub console-consumer -C",
        "work": "worker",
        "group": "consumer-group share-group consumers queue",
        "schedule": "cron delay",
        "schema": "registry schema-registry subject",
        "status": "ps health info cluster-info ping metadata -L",
        "top": "stat metric monitor watch",
        "kraft apply FILE --dry-run": "plan drift",
        "--version": "-v -V",
        "kraft broker list": "nodes",
        "kraft up --add 1": "scale add-node",
        "kraft topic config TOPIC": "config retention",
        "kraft topic trim TOPIC -o OFFSET": "delete-record delete-message",
        "kraft group describe GROUP": "lag offset",
        "kraft group seek GROUP --to start": "seek reset-offset rewind replay",
        "kraft group jobs GROUP": "job",
        "kraft group retry GROUP --dry-run": "dlq dead-letter retry",
    },
    "kraft cluster": {**_NODES, "kraft purge": "delete destroy purge"},
    "kraft node": _NODES,
    "kraft broker": {**_NODES, "drain": "decommission", "remove": "rm delete unregister"},
    "kraft up": {
        "Leave it out, because the nodes always run in the background.": "-d --detach --daemon --background",
        "--nodes": "--brokers --replicas --scale --size",
        "--any-port": "--port --http-port --kafka-port -p",
        "--secure": "--tls --ssl --auth",
    },
    "kraft down": {"To delete the cluster's data too, run: kraft down && kraft purge": "-v --volumes --purge"},
    "kraft log": {_LOGS: "tail show -f --follow --tail --node"},
    "kraft topic": {
        "add-partitions": "alter update resize scale grow",
        "trim": "purge truncate clear empty trim-prefix delete-record",
        "kraft produce TOPIC": "produce send publish write",
        "kraft consume TOPIC --from-beginning": "consume read tail cat peek message record",
        "kraft group describe GROUP": "lag",
    },
    "kraft topic create": _TOPIC_SETTINGS,
    "kraft topic config": {
        **_TOPIC_SETTINGS,
        "--delete KEY": "--delete-config --unset",
        "kraft topic add-partitions TOPIC -p N": "--partitions -p",
    },
    "kraft produce": {
        "--key-separator": "--property --parse-key",
        "--input json": "--json",
        "--delay": "--in --after --countdown",
        "kraft produce TOPIC VALUE": "--value --message --data -m -v -d",
    },
    "kraft consume": {
        "To start N records before the end of each partition, use -o -N, as in: -o -10": "--last --tail",
        "To start at a time, use -o, as in: -o @-1h": "--since --from-time --timestamp",
        "To print keys and more, use --format ndjson, or a template such as: -f '%k %v\\n'": (
            "--property --print-key --print-keys --show-keys --keys --headers -K -k"
        ),
        "--format ndjson": "--json --output -J",
        "--from-beginning": "--earliest --beginning --from-start --all",
        "To exit at the end of the topic, read a range, as in: -o start:end or -o -5:end": "--exit -e",
        "--offset": "--from --start --from-offset --latest",
        "--contains": "--grep --search --filter",
        "--field": "--where",
        "--to": "--out --output-dir --destination",
        "--follow": "--watch -w",
    },
    "kraft work": {
        "--jobs": "--concurrency --workers --threads -c",
        "--tasks": "--app -A",
        "--drain": "--burst --once",
    },
    "kraft group": {
        "A group begins with its first member: run kraft consume TOPIC -g GROUP, or kraft work.": "create add new",
        "describe": "lag member",
        "seek": "reset reset-offset rewind replay",
        "jobs": "peek",
        "resume": "unpause",
        "retry": "redrive requeue",
        "kraft group retry GROUP --dry-run": "dlq dead-letter failed",
    },
    "kraft group seek": {
        "--to start": "--to-earliest --earliest --from-beginning",
        "--to end": "--to-latest --latest",
        "--to": "--to-offset --to-datetime --offset",
        "--by": "--shift-by",
        "Leave it out, because the command changes the offsets unless you add --dry-run.": "--execute",
    },
    "kraft schedule": {"cancel": "rm delete remove"},
    "kraft schema": {"register": "create add", "get": "describe show"},
    "kraft partition": {"move": "reassign", "balance": "rebalance", "transfer-leader": "elect leader-election"},
    "kraft quorum": {"status": "describe info list"},
    "kraft acl": {"grant": "create add allow", "revoke": "rm delete remove", "check": "can-i"},
    "kraft quota": {"set": "create add alter"},
}
"""For each command, maps what to suggest to the words that users type after that command. Their plurals match too.

A suggestion is a subcommand, an option, a whole command, or a sentence, which begins with a capital letter.
"""

DESTRUCTIVE: Final = frozenset({
    "purge", "delete", "trim", "remove", "cancel", "abort", "revoke", "recover", "seek", "down", "drop", "reset",
    "--fresh", "--remove", "--delete", "--discard", "--permanent", "--accept-loss", "--unclean", "--force",
    "--take-over", "--allow-expiry", "--remove-denies",
})  # fmt: skip
"""The commands and options that are suggested only for a synonym or a single typo, and not for a similar word."""
