"""The application of the workers in `test_workers.py`. It takes its settings with a prefix, as one in Django does."""

import json
import os
import time
from pathlib import Path

from celery import Celery

app = Celery("shop")
app.config_from_object(json.loads(os.environ["SHOP_SETTINGS"]), namespace="CELERY")


def write(line):
    with Path("ledger").open("a") as ledger:
        ledger.write(f"{line}\n")


@app.task(name="note", acks_late=True)
def note(text, gate=None):
    if gate:
        write(f"began-{text}")
        while not Path(gate).exists():
            time.sleep(0.02)  # sleeps: until the test creates the file
    write(text)
    return text
