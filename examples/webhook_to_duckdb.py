"""Check the signatures of GitHub's webhooks, and keep the true ones in DuckDB, each once. Ctrl-C ends it.

kraft topic create github
GITHUB_SECRET=... python webhook_to_duckdb.py

The sender posts JSON to this path of any node (docs/guides/webhooks.md says how to let it in):
/v3/clusters/-/topics/github/webhook?headers=X-Hub-Signature-256,X-GitHub-Event,X-GitHub-Delivery
"""

import hashlib
import hmac
import os
import signal
import threading

import duckdb

from kraft_log import Client, Job, Record


def is_from_github(record: Record, secret: bytes) -> bool:
    expected = b"sha256=" + hmac.new(secret, record.value or b"", hashlib.sha256).hexdigest().encode()
    return hmac.compare_digest(expected, record.headers.get("x-hub-signature-256") or b"")


def header(record: Record, name: str) -> str:
    return (record.headers.get(name) or b"").decode(errors="replace")


def main() -> None:
    secret = os.environ["GITHUB_SECRET"].encode()
    with duckdb.connect("github.duckdb") as database, Client() as kraft:
        database.execute("CREATE TABLE IF NOT EXISTS events (id TEXT PRIMARY KEY, kind TEXT, body JSON)")

        def store(job: Job) -> None:
            if not is_from_github(job, secret):
                print(f"offset {job.offset}: forged", flush=True)
                return
            # A sender may deliver an event twice, and after a crash this function gets a job again.
            row = [header(job, "x-github-delivery"), header(job, "x-github-event"), job.text]
            database.execute("INSERT OR IGNORE INTO events VALUES (?, ?, ?)", row)
            print(f"offset {job.offset}: {row[1]}", flush=True)

        stop = threading.Event()
        signal.signal(signal.SIGINT, lambda *_: stop.set())
        kraft.work("github", store, group="duckdb", stop=stop)  # retention waits for a queue, but not for a consumer
        print(database.sql("SELECT kind, count(*) FROM events GROUP BY kind").fetchall())


if __name__ == "__main__":
    main()
