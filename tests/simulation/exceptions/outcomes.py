"""The outcomes of trials, which of them break L11, and the table that counts them."""

from collections import Counter, defaultdict
from typing import Final, NamedTuple

OUTCOMES: Final = {
    "retried": "The bug ended at most a request or connection, and the client's retry succeeded.",
    "reloaded": "A shard or a group's queues were loaded again.",
    "final error": "The client that met the bug got an error that it does not retry, or no response.",
    "stopped": "The node stopped at the bug.",
    "leak": "A count of connections or bytes stayed wrong.",
    "stopped later": "The node stopped at a consequence of the bug.",
    "blocked": "A client waited or retried in vain, or a later client got an error.",
    "differs": "A coordinator or queue had another state in memory than in its log.",
    "history": "A record, job or offset was lost, doubled or exposed, or a permission was skipped.",
    "crashed": "The trial itself failed.",
}
RIGHT: Final = ("retried", "reloaded", "final error", "stopped")
KNOWN_LEAKS: Final = frozenset(
    {
        "api/http/app.py:_answer",
        "api/http/listener.py:connection_lost",
        "api/http/reads/many_partitions.py:read_available",
        "api/http/writes/leader_appends.py:append_batches",
        "api/kafka/connection.py:connection_lost",
        "api/kafka/login/login.py:release_slot",
        "broker/appends/outside_transaction.py:append_records",
        "broker/appends/transaction_calls.py:append_in_transaction",
        "broker/fetches/partition_fetches.py:_on_done",
        "broker/fetches/partition_fetches.py:release_memory",
    }
)
"""The functions in which the bug replaces the very call that releases a count, so that nothing is left to do it."""
OWN_ROWS: Final = ("coordination", "groups", "http", "kafka", "schedules", "schemas", "shares", "transactions")


class Result(NamedTuple):
    scenario: str
    nodes_count: int
    step: str
    path: str
    line: int
    function: str
    outcome: str
    details: str

    @property
    def is_wrong(self) -> bool:
        is_known = self.outcome == "leak" and f"{self.path}:{self.function}" in KNOWN_LEAKS
        return self.outcome not in RIGHT and not is_known

    def __str__(self) -> str:
        place = f"{self.path}:{self.line} in {self.function}"
        return f"{self.outcome}: {place}, {self.scenario} on {self.nodes_count} [{self.step}] {self.details}"


def as_table(results: list[Result]) -> str:
    """Return a table in Markdown, with a row for each package and a column for each outcome."""
    counts = defaultdict(Counter)
    for result in results:
        package, folder = result.path.split("/")[:2]
        row = f"{package}/{folder}" if package in ("api", "broker") and folder in OWN_ROWS else package
        counts[row][result.outcome] += 1
    rows = [*sorted(counts.items()), ("all", Counter(result.outcome for result in results))]
    lines = [["code", "trials", *OUTCOMES], ["---"] * (len(OUTCOMES) + 2)]
    lines += [[name, count.total(), *(count[outcome] for outcome in OUTCOMES)] for name, count in rows]
    return "\n".join(f"| {' | '.join(map(str, line))} |" for line in lines)
