"""A shim means what Kafka's tool means, or refuses: each line of `shim_lines.txt` runs against two equal clusters."""

import asyncio
import base64
import contextlib
import datetime as dt
import pkgutil
import shlex
import sys
import time
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from cli.kafka_tools.shims import SHIMS
from cli.main import run
from tests.cli.backups.sites import running_site
from tests.cli.harness.command_table import own_options
from tests.clients.installation import DRIVERS, MissingError, environment_of, java_tools
from tests.clients.shims.tool_classes import CLASSES

pytestmark = pytest.mark.regression
ZONE = "Asia/Kolkata"
STDIN = b"k:v\nk:NULL\nl:w\n"
FILES = {
    "tuning.properties": "request.timeout.ms=20000\n",
    "group.properties": "group.id=filed\nauto.offset.reset=earliest\n",
    "partitioner.properties": "partitioner.ignore.keys=true\n",
}
WITHOUT_CLUSTER = {"kafka-storage", "kafka-server-start", "kafka-server-stop"}
"""These shims start, stop or prepare a node of Kraft, which Kafka's tools can't."""


def read_lines():
    """Return the mark, the tool and the arguments of each line of the table."""
    lines = Path(__file__).with_name("shim_lines.txt").read_text(encoding="utf-8").splitlines()
    rows = [shlex.split(line) for line in lines if line and not line.startswith("#")]
    return [(row[0], row[1], row[2:]) if row[0] in "=!~" else ("", row[0], row[1:]) for row in rows]


def words_of(output):
    """Without a group, Kafka's console consumer makes one up. That leaves an empty group, and no offsets."""
    return sorted(word for word in output.split() if not word.startswith("console-consumer-"))


def with_server(tool, arguments, address):
    option = ["--bootstrap-server", address]
    return [*arguments, *option] if tool == "kafka-cluster" else [*option, *arguments]


@contextlib.asynccontextmanager
async def real_tools(folder):
    """Yield a function that runs one of Kafka's tools against a site, and returns its exit code and output."""
    try:
        java = java_tools()
    except MissingError as error:
        pytest.skip(str(error))
    with (folder / "java.log").open("wb") as log:
        process = await asyncio.create_subprocess_exec(
            *java,
            DRIVERS / "tool-runner" / "ToolRunner.java",
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=log,
            env=environment_of("java"),
            limit=1 << 20,
        )

    async def call(site, tool, arguments):
        words = with_server(tool, arguments, f"127.0.0.1:{site.cluster.nodes[0].clients.port}")
        process.stdin.write("\t".join([CLASSES[tool], base64.b64encode(STDIN).decode(), *words]).encode() + b"\n")
        code, output = (await asyncio.wait_for(process.stdout.readline(), 120)).split(b"\t")
        return int(code), base64.b64decode(output).decode()

    try:
        yield call
    finally:
        process.kill()
        await process.wait()


@pytest.fixture
def kraft(tmp_path, monkeypatch, capfd):
    """Run a command in a thread, in a folder with the client files, and in a time zone other than UTC."""
    for name, text in (FILES | {"stdin": STDIN.decode()}).items():
        (tmp_path / name).write_text(text)

    async def call(*arguments):
        capfd.readouterr()
        with (tmp_path / "stdin").open() as stdin:
            monkeypatch.setattr(sys, "stdin", stdin)
            code = await asyncio.to_thread(run, list(arguments))
        sys.stdout.flush()
        return code, *capfd.readouterr()

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("signal.signal", lambda *_: None)  # only the main thread may set a handler
    with pytest.MonkeyPatch.context() as zone, capture_logs():
        zone.setenv("TZ", ZONE)
        time.tzset()
        yield call
    time.tzset()


async def prepare(site, kraft):
    for name in ("a", "b", "a.b", "a-b"):
        await site.create(name, 1, 1)
    await site.create("times", 2, 1, retention_ms="-1")
    for hour in range(24):
        time_ms = int(dt.datetime(2026, 1, 31, hour, tzinfo=dt.UTC).timestamp() * 1000)
        for partition in range(2):
            await site.write([(None, b"%d" % hour, [], time_ms)], "times", partition)
    for group in "ghkm":
        await site.commit(group, 5, "times")
    users = [f"user create {name} --random" for name in ("alice", "bob")]
    for line in ("group seek q --queue -t times:0 --to 5", *users, "acl enforce report"):
        assert (await kraft("-b", site.servers, *line.split()))[0] == 0, line


async def state_of(site):
    """Everything that a shim can change, without the ids and times in which equal clusters differ."""
    image = site.node.image
    topics = {name: image.topic(name) for name in site.topic_names}

    async def rows(path, *fields):
        return sorted(str([row[field] for field in fields]) for row in (await site.http("GET", path))["data"])

    acl_fields = "resource_type", "resource_name", "pattern_type", "principal", "host", "operation", "permission"
    return {
        "topics": {name: (len(topic.partitions), dict(topic.configs)) for name, topic in topics.items()},
        "records": [(record["key"], record["value"]) for record in (await site.read("a"))[2]],
        "offsets": {key: committed[0] for key, committed in (await site.offsets()).items()},
        "queue": [row["start_offset"] for row in (await site.http("GET", "/share-groups/q"))["partitions"]][:1],
        "group settings": await rows("/groups/m/configs", "name", "value"),
        "acls": await rows("/acls", *acl_fields),
        "quotas": await rows("/quotas", "entity", "limits"),
        "users": await rows("/users", "user_name", "iterations"),
    }


def test_the_table_has_each_option_of_each_shim():
    lines = read_lines()
    everywhere = {"--bootstrap-server", "-b", "--command-config", "--zookeeper", "--force"}
    for tool in SHIMS.keys() & CLASSES.keys() - WITHOUT_CLUSTER:
        words = {word for _, name, arguments in lines if name == tool for word in arguments} | everywhere
        options = own_options(pkgutil.resolve_name(SHIMS[tool]))
        assert [option.opts for option in options if words.isdisjoint(option.opts)] == [], tool


@pytest.mark.timeout(600)
async def test_each_line_leaves_equal_clusters_or_is_refused(tmp_path, kraft):
    settings = ["group.initial.rebalance.delay.ms=0"]
    async with (
        running_site(tmp_path / "real", settings=settings) as real,
        running_site(tmp_path / "shim", settings=settings) as shimmed,
        real_tools(tmp_path) as run_tool,
    ):

        def run_shim(site, tool, arguments):
            return kraft("shims", tool, *with_server(tool, arguments, f"http://{site.servers}"))

        for site in (real, shimmed):
            await prepare(site, kraft)
        for mark, tool, arguments in read_lines():
            line = shlex.join([tool, *arguments])
            code, output, errors = await run_shim(shimmed, tool, arguments)
            assert (code != 0) == (mark == "!"), (line, errors)
            if mark == "~":
                await run_shim(real, tool, arguments)
            elif mark != "!":
                real_code, real_output = await run_tool(real, tool, arguments)
                assert real_code == 0, (line, real_output, (tmp_path / "java.log").read_text()[-1000:])
                assert mark != "=" or words_of(output) == words_of(real_output), line
            assert await state_of(shimmed) == await state_of(real), line
