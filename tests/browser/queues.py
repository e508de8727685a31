"""Queues with jobs in chosen states, for the pages that show them."""

from tests.browser.controls import ask
from tests.browser.messages_page import create, text, write
from tests.waiting import until

HOUR_MS = 3_600_000
REASON = "<b>TimeoutError</b>: the payment provider did not respond within 30 seconds"


def make_queue(node, name, keys, settings=(), *, acquired=1):
    """Make a topic and a queue of this name with a job for each key, and return the receipts of its first jobs."""
    create(node, name)
    write(node, name, *({"key": text(key), "value": text(f'{{"order":"<b>{n}</b>"}}')} for n, key in enumerate(keys)))
    for setting, value in dict(settings).items():
        ask(node, "PUT", f"/groups/{name}/configs/{setting}", {"value": value})
    if not acquired:
        return ask(node, "POST", f"/share-groups/{name}/offsets:reset", {"topics": [name], "to": "earliest"})
    return acquire(node, name, acquired)


def acquire(node, name, count=1):
    wanted = {"topics": [name], "max_records": count, "lock_ms": HOUR_MS, "timeout": 20_000}
    return [job["receipt"] for job in ask(node, "POST", f"/share-groups/{name}/records:acquire", wanted)["records"]]


def acknowledge(node, name, **body):
    ask(node, "POST", f"/share-groups/{name}/records:acknowledge", {"reason": REASON, "delay_ms": HOUR_MS, **body})


def dead_count(node, name):
    return ask(node, "GET", f"/share-groups/{name}")["dead_count"]


async def reject(node, name, receipts):
    """Make dead letters of these jobs, and wait until the queue counts them."""
    wanted_count = dead_count(node, name) + len(receipts)
    acknowledge(node, name, reject=receipts)
    await until(lambda: dead_count(node, name) == wanted_count)
