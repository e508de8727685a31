"""`kraft work --call` runs an application's function, also if the application has packages with Kraft's names."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

APPLICATION = """
import logging.config
import os
import schemas
from kraft_log import Client, Reject, Retry

logging.config.dictConfig({"version": 1})  # disables all loggers that exist

def blocking(job):
    if job.text == "bad":
        raise Reject("no address")
    Client().send(job.topic + "-done", f"{schemas.OWNER} {os.getpid()}")

async def awaited(job):
    blocking(job)

def quotes(job):
    logging.config.dictConfig({"version": 1})
    raise (Reject, Retry, ValueError)[job.offset](job.text)

def charges(job):
    print("charged", job.json()["cents"])

def yields(job):
    yield

def without_arguments():
    pass
"""


@pytest.fixture
def topic(kraft_topic):
    return kraft_topic


@pytest.fixture
def work(tmp_path, kraft_cluster, topic):
    for package, source in (("api", APPLICATION), ("schemas", "OWNER = 'application'"), ("broken", "import lacking")):
        (tmp_path / package).mkdir()
        (tmp_path / package / "__init__.py").write_text(source)
    command = [Path(sys.executable).with_name("kraft"), "work", topic, "-g", topic, "-b", kraft_cluster.http_servers]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("KRAFT_")}
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    return lambda *more: subprocess.Popen([*command, *more], cwd=tmp_path, env=environment, text=True, **pipes)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("function", ["blocking", "awaited"])
def test_one_interpreter_runs_all_jobs(work, kraft_client, topic, function):
    kraft_client.create_topic(f"{topic}-done")
    kraft_client.send_many(topic, ["a", "bad", "b"])
    with work("--call", f"api:{function}", "-j", "2", "--drain") as worker:
        errors = worker.communicate(timeout=60)[1]
    ready = f"kraft: worker of queue {topic} is ready for jobs from {topic}\n"
    assert (worker.returncode, errors) == (0, f"{ready}kraft: {topic}-0 offset 1, delivery 1: rejected: no address\n")
    first, second = (record.text for record in kraft_client.read(f"{topic}-done"))
    assert (second, first.split()[0]) == (first, "application")


@pytest.mark.ci
def test_failures_are_logged_in_spite_of_dict_config_and_without_the_escape_sequences_of_records(
    work, kraft_client, topic
):
    kraft_client.api.update_group_config_batch(topic, {"data": [{"name": "share.delivery.count.limit", "value": "1"}]})
    kraft_client.send_many(topic, ["Zoë\x1b]0;title\x07\x9b\u202e\nkraft: forged"] * 3)
    with work("--call", "api:quotes", "--drain") as worker:
        _ready, *lines = worker.communicate(timeout=60)[1].split("\n")
    shown = r"Zoë\x1b]0;title\x07\x9b\u202e"
    assert all(line.isprintable() for line in lines)
    assert lines[0].endswith(rf"rejected: {shown}\nkraft: forged")
    assert lines[1].endswith(rf"given up, because it has no delivery left for a retry: {shown}\nkraft: forged")
    assert f"ValueError: {shown}" in lines


@pytest.mark.ci
@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["--decode", "--call", "api:charges"], "charged 250"),
        (["--decode", "--", "cat"], '{"cents":250}'),
        (["--call", "api:charges"], "--decode to kraft work"),
    ],
)
def test_a_job_with_a_schema_is_decoded_on_request(work, kraft_client, topic, arguments, words):
    schema = {"type": "record", "name": "Order", "fields": [{"name": "cents", "type": "long"}]}
    kraft_client.api.register_schema(f"{topic}-value", {"schema": json.dumps(schema)})
    kraft_client.api.update_group_config_batch(topic, {"data": [{"name": "share.delivery.count.limit", "value": "1"}]})
    kraft_client.send(topic, {"cents": 250}, schema=True)
    with work("--drain", *arguments) as worker:
        assert words in "".join(worker.communicate(timeout=60))


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "code", "words"),
    [
        (["api.py"], 2, "module:function"),
        (["api:blocking", "--", "true"], 2, "not both"),
        (["nowhere.tasks:run"], 3, "no module nowhere"),
        (["api:nothing"], 3, "api has no nothing"),
        (["broken:run"], 1, "No module named 'lacking'"),
        (["api:without_arguments"], 1, "takes one argument"),
        (["api:yields"], 1, "does not yield"),
        (["api:blocking", "--time-limit", "0"], 2, "seconds above 0"),
        (["api:blocking", "--accept-late"], 2, "needs --time-limit"),
        (["api:blocking", "missing-topic"], 3, "does not exist"),
    ],
)
def test_a_wrong_call_ends_before_any_job_is_taken(work, arguments, code, words):
    with work("--call", *arguments) as worker:
        errors = worker.communicate(timeout=60)[1]
    assert worker.returncode == code, errors
    assert words in errors, errors
