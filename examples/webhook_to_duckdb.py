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

import duckdb

from kraft_log import Client, Record


def is_from_github(record: Record, secret: bytes) -> bool:
    expected = b"sha256=" + hmac.new(secret, record.value or b"", hashlib.sha256).hexdigest().encode()
    return hmac.compare_digest(expected, record.headers.get("x-hub-signature-256") or b"")


def header(record: Record, name: str) -> str:
    return (record.headers.get(name) or b"").decode(errors="replace")


def main() -> None:
    secret = os.environ["GITHUB_SECRET"].encode()
    with duckdb.connect("github.duckdb") as database, Client() as kraft:
        database.execute("CREATE TABLE IF NOT EXISTS events (id TEXT PRIMARY KEY, kind TEXT, body JSON)")
        with kraft.consume("github", group="duckdb") as records:
            signal.signal(signal.SIGINT, lambda *_: records.stop())
            for record in records:
                if not is_from_github(record, secret):
                    print(f"offset {record.offset}: forged", flush=True)
                    continue
                # A sender may deliver an event twice, and after a crash this loop gets a record again.
                row = [header(record, "x-github-delivery"), header(record, "x-github-event"), record.text]
                database.execute("INSERT OR IGNORE INTO events VALUES (?, ?, ?)", row)
                print(f"offset {record.offset}: {row[1]}", flush=True)
        print(database.sql("SELECT kind, count(*) FROM events GROUP BY kind").fetchall())


if __name__ == "__main__":
    main()
