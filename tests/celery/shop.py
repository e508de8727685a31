"""The application of the workers in `workers.py`. It takes its settings with a prefix, as one in Django does."""

import ctypes
import json
import os
import signal
import time
from pathlib import Path

from celery import Celery
from celery.exceptions import SoftTimeLimitExceeded
from celery.worker.control import inspect_command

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


@app.task(name="relay", acks_late=True)
def relay(text, padding, left):
    if left:
        relay.delay(text, padding, left - 1)
    write(f"{text}-{left}")


@app.task(name="limited", rate_limit="10/m")
def limited(text):
    write(text)


@app.task(name="again", bind=True)
def again(task, text, countdown):
    if task.request.retries:
        return write(f"retried-{text}")
    note.run(text, "gate")
    raise task.retry(countdown=countdown)


@app.task(name="step")
def step(text):
    note.run(text, "gate")


@app.task(name="hurried")
def hurried():
    note.run("hurried", "gate")
    signal.signal(signal.SIGALRM, signal.getsignal(signal.SIGUSR1))  # the soft time limit, but counted from here
    signal.alarm(3)
    try:
        note.delay("too-late")
    except SoftTimeLimitExceeded:
        write("gave-up")


@app.task(name="keep_gil", acks_late=True)
def keep_gil(seconds):
    write("gil")
    ctypes.PyDLL(None).sleep(seconds)


@inspect_command()
def slow_health(_state):
    return note.run("health", "outage")
