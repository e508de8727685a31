"""The pages and sections of the manual that have moved, for the manual that a node serves and for the site.

Older nodes still name the old addresses in their health, and operators have them in their alerts and notes.

A browser does not send an address's fragment, and the sections of one page may have gone to several pages. So a page
that has gone redirects to its successor with `?from=PAGE`, the browser keeps the fragment, and `assets/manual_moves.js`
then continues to the section.
"""

import json
from collections.abc import Callable
from html import escape
from typing import Final

MOVED: Final = {
    "guides/http-schemas.md": "guides/schemas.md#send-json-over-http",
    "guides/password-rotation.md": "guides/cookbook.md#rotate-a-password-without-downtime",
    "guides/slow-links.md": "reference/python-client.md#slow-links-and-distant-clients",
    "guides/streams.md": "guides/http-reading.md#follow-a-topic",
    "operate/disk-failures.md#a-hole-after-a-power-failure": "operate/damage.md#a-hole-after-a-power-failure",
    "operate/disk-failures.md#accept-the-loss-of-a-batch": "operate/damage.md#accept-the-loss-of-a-batch",
    "operate/disk-failures.md#data-corruption": "operate/damage.md",
    "operate/lost-nodes.md": "operate/growth.md#automatic-repair-self-healing",
    "operate/lost-nodes.md#a-rack-returns": "operate/growth.md#replicas",
    "operate/upgrade.md#steps-for-your-release": "CHANGELOG.md#0120---2027-01-03",
    "reference/backup-rules.md": "operate/backup.md",
    "reference/backup-rules.md#another-history": "operate/backup.md#backup-retention-with---keep",
    "reference/backup-rules.md#lost-files": "operate/store-failures.md#a-remote-file-is-missing-or-damaged",
    "reference/backup-rules.md#schedules": "operate/restore.md#what-a-restore-brings-back",
    "reference/backup-rules.md#what-a-restore-brings-back": "operate/restore.md#what-a-restore-brings-back",
    "reference/backup-rules.md#what-readers-see": "operate/tiered-storage.md#local-and-total-retention",
    "reference/backup-rules.md#when-a-partition-is-copied-again": "operate/backup.md#limits",
    "reference/backup-rules.md#why-a-checkpoint-is-incomplete": "operate/backup.md#complete-and-incomplete-checkpoints",
    "reference/csv.md": "guides/files.md",
    "reference/durability.md": "reference/guarantees.md",
    "reference/durability.md#the-redo-log": "reference/node-files.md#the-redo-log",
    "reference/failure-rules.md": "reference/guarantees.md",
    "reference/failure-rules.md#a-full-disk": "operate/disk-failures.md#disk-full",
    "reference/failure-rules.md#a-slow-disk": "operate/disk-failures.md#disk-slow",
    "reference/failure-rules.md#a-topics-share-of-the-last-space": (
        "operate/disk-failures.md#a-topics-share-of-the-last-space"
    ),
    "reference/failure-rules.md#false-failover-a-running-node-is-declared-dead": (
        "operate/network-failures.md#false-failover-of-a-running-node"
    ),
    "reference/failure-rules.md#network-partition-a-node-is-isolated": (
        "operate/network-failures.md#a-node-is-isolated-from-the-controller"
    ),
    "reference/failure-rules.md#transactions-after-a-log-loss": (
        "operate/hanging-transactions.md#transactions-after-a-log-loss"
    ),
    "reference/group-rules.md": "guides/consumer-groups.md",
    "reference/group-rules.md#commits-during-a-rebalance": "guides/consumer-groups.md#commit-only-your-own-partitions",
    "reference/group-rules.md#compaction": "guides/compaction.md#limits",
    "reference/group-rules.md#compaction-and-replicas": "guides/compaction.md#limits",
    "reference/group-rules.md#compaction-and-transactions": "guides/compaction.md#limits",
    "reference/group-rules.md#during-failures": "guides/transactions.md#during-failures",
    "reference/group-rules.md#guarantees": "guides/transactions.md#during-failures",
    "reference/group-rules.md#transactions": "guides/transactions.md#during-failures",
    "reference/group-rules.md#what-the-cluster-corrects": "guides/consumer-groups.md#when-a-log-loses-records",
    "reference/http-parameters.md#avro-as-json": "reference/schema-registry.md#avro-as-json",
    "reference/http-parameters.md#how-refusals-are-reported": "guides/webhooks.md#refused-webhooks",
    "reference/http-parameters.md#json-schema": "reference/schema-registry.md#json-schema-as-json",
    "reference/http-parameters.md#parameters-that-the-sender-adds": (
        "guides/webhooks.md#parameters-that-the-sender-adds"
    ),
    "reference/http-parameters.md#protobuf-as-json": "reference/schema-registry.md#protobuf-as-json",
    "reference/http-parameters.md#rules-for-offsets": "guides/atomic-batches.md#limits",
    "reference/http-parameters.md#schemas": "reference/schema-registry.md#records-as-json",
    "reference/http-parameters.md#senders-that-check-the-url": "guides/webhooks.md#limits",
    "reference/http-parameters.md#uncommitted-records": "reference/http-parameters.md#parameters-of-a-fetch",
    "reference/http-parameters.md#version-2-of-the-api": "reference/schema-registry.md#version-2-of-the-api",
    "reference/http-parameters.md#webhooks": "guides/webhooks.md",
    "reference/http-parameters.md#what-a-node-decodes": "reference/schema-registry.md#what-a-node-decodes",
    "reference/http-parameters.md#when-a-record-cant-be-delivered": "guides/http-groups.md#limits",
    "reference/mirror.md": "guides/moving-in.md#what-the-mirror-copies",
    "reference/mirror.md#problems-during-a-copy": "guides/moving-in.md#when-something-goes-wrong",
    "reference/monitoring-details.md": "operate/monitoring.md",
    "reference/monitoring-details.md#what-kraft-doctor-checks": (
        "operate/monitoring.md#check-machines-with-kraft-doctor"
    ),
    "reference/older-releases.md": "CHANGELOG.md",
    "reference/older-releases.md#from-010": "CHANGELOG.md#020---2026-12-26",
    "reference/older-releases.md#from-0100-or-earlier": "CHANGELOG.md#0110---2027-01-02",
    "reference/older-releases.md#from-020-or-earlier": "CHANGELOG.md#030---2026-12-27",
    "reference/older-releases.md#from-030-or-earlier": "CHANGELOG.md#040---2026-12-29",
    "reference/older-releases.md#from-040-or-earlier": "CHANGELOG.md#050---2026-12-30",
    "reference/older-releases.md#from-050-or-earlier": "CHANGELOG.md#060---2026-12-31",
    "reference/older-releases.md#from-060-or-earlier": "CHANGELOG.md#070---2026-12-31",
    "reference/older-releases.md#from-070-or-earlier": "CHANGELOG.md#080---2027-01-01",
    "reference/older-releases.md#from-080-or-earlier": "CHANGELOG.md#090---2027-01-01",
    "reference/older-releases.md#from-090-or-earlier": "CHANGELOG.md#0100---2027-01-02",
    "reference/queue-rules.md": "guides/operating-queues.md",
    "reference/queue-rules.md#deletion-of-finished-jobs": "guides/operating-queues.md#delete-finished-jobs",
    "reference/queue-rules.md#headers-of-a-dead-letter": "guides/dead-letters.md#what-a-dead-letter-contains",
    "reference/queue-rules.md#intervals-and-cron-expressions": "guides/schedules.md#intervals-and-cron-expressions",
    "reference/queue-rules.md#jobs-during-failures": "guides/operating-queues.md#when-a-worker-or-a-node-fails",
    "reference/queue-rules.md#limits-of-schedules": "guides/schedules.md#limits-of-schedules",
    "reference/queue-rules.md#ordered-jobs": "guides/queues.md#when-a-key-message-group-loses-its-order",
    "reference/queue-rules.md#when-a-dead-letter-cant-be-retried": (
        "guides/dead-letters.md#when-a-dead-letter-cant-be-retried"
    ),
    "reference/queue-rules.md#when-a-record-can-be-written-twice": (
        "guides/schedules.md#when-a-record-can-be-written-twice"
    ),
    "reference/queue-rules.md#when-the-leader-changes": "guides/operating-queues.md#when-a-worker-or-a-node-fails",
    "reference/repair.md": "operate/damage.md",
    "reference/repair.md#damage-that-a-node-can-miss-or-misjudge": (
        "reference/guarantees.md#damage-that-a-node-can-miss-or-misjudge"
    ),
    "reference/repair.md#how-a-replica-is-repaired": "internals/failure-handling.md#how-a-replica-is-repaired",
    "reference/repair.md#limits": "reference/guarantees.md#limits",
    "reference/repair.md#what-a-repair-cant-bring-back": "reference/guarantees.md#what-a-repair-cant-bring-back",
    "reference/repair.md#when-a-gap-stops-writes": "internals/failure-handling.md#how-a-replica-is-repaired",
    "reference/schema-registry.md#schemas-that-cant-be-copied": (
        "guides/schemas.md#migrate-from-another-schema-registry"
    ),
    "reference/security-rules.md": "operate/security.md",
    "reference/security-rules.md#client-settings-for-sasl-and-tls": (
        "operate/authentication.md#client-settings-for-sasl-and-tls"
    ),
    "reference/security-rules.md#when-the-nodes-access-settings-differ": (
        "operate/access-control.md#when-the-nodes-access-settings-differ"
    ),
    "reference/security-rules.md#which-quota-applies": "operate/quotas.md#which-quota-applies",
    "reference/task-rules.md": "guides/tasks.md",
    "reference/task-rules.md#eager-mode": "guides/queues.md#eager-mode-run-tasks-inside-enqueue",
    "reference/task-rules.md#retries-of-a-task": "guides/queues.md#give-a-task-its-own-retries",
    "reference/write-rules.md": "reference/guarantees.md",
    "reference/write-rules.md#stored-batches-without-a-max-timestamp": "reference/guarantees.md#timestamps",
    "reference/write-rules.md#the-redo-log": "reference/node-files.md#the-redo-log",
    "reference/write-rules.md#what-fsync-costs": "reference/guarantees.md#what-an-acknowledgement-means-acks-and-fsync",
}
"""Each old address below `docs`, with the current one. A section needs no row if the successor has its heading."""


def successor_of(page: str) -> str | None:
    """Return the page to which a page that has gone redirects, or None if `page` is no such page."""
    if "#" in page or page not in MOVED:
        return None
    return MOVED[page].partition("#")[0]


def moves_attribute(page: str, link_to: Callable[[str], str]) -> str:
    """Return the escaped `data-moves` of a page: where to send each reader who arrives there by an old address.

    A key is `#anchor` for a former section of this page, and the old address for a page that redirects to this one.
    `link_to` returns the address of another page, relative to this one.
    """
    moves = {}
    for old_address, address in MOVED.items():
        old_page = old_address.partition("#")[0]
        target, mark, anchor = address.partition("#")
        if old_page == page:
            moves[old_address.removeprefix(page)] = link_to(target) + mark + anchor
        elif successor_of(old_page) == page:
            moves[old_address] = link_to(target) + mark + anchor
    return escape(json.dumps(moves))
