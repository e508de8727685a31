"""`kraft quota` against a node, in the words that people use."""

import asyncio
import json
import sys

import pytest
from structlog.testing import capture_logs

from api.http.settings import HttpSettings
from cli.main import run
from metadata.access.client_quotas import QuotaEntity
from tests.clusters import RealCluster


@pytest.fixture
async def node(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with capture_logs():  # stdout has only what the command prints
        async with RealCluster(tmp_path, http=HttpSettings()) as cluster:
            yield cluster.nodes[0]


@pytest.fixture
def kraft(node, capfd):
    """Exit code, stdout and stderr of a command, which runs in a thread while this loop runs the node."""

    async def call(*arguments):
        code = await asyncio.to_thread(run, ["-b", f"127.0.0.1:{node.http.port}", "quota", *arguments])
        sys.stdout.flush()
        return code, *capfd.readouterr()

    return call


@pytest.mark.ci
async def test_quotas_are_set_listed_and_deleted(node, kraft):
    assert await kraft("set", "alice", "--write", "10MB/s") == (0, "Changed the quota of user alice.\n", "")
    for arguments in (
        ("alice", "--read", "20MB/s"),
        ("alice", "--client", "billing", "--write", "500k"),
        ("--default", "--partitions", "5"),
        ("--default", "user", "--default", "client", "--request-time", "12.5%"),
        ("--address", "10.0.0.7", "--connections", "3/s"),
    ):
        assert (await kraft("set", *arguments))[0] == 0, arguments
    _, table, _ = await kraft("list")
    assert [line.split() for line in table.splitlines()] == [
        ["USER", "CLIENT", "ADDRESS", "WRITE", "READ", "REQUEST-TIME", "PARTITIONS", "CONNECTIONS"],
        ["(default)", "-", "-", "-", "-", "-", "5/s", "-"],
        ["(default)", "(default)", "-", "-", "-", "12.5%", "-", "-"],
        ["alice", "-", "-", "10.0", "MB/s", "20.0", "MB/s", "-", "-", "-"],
        ["alice", "billing", "-", "500.0", "kB/s", "-", "-", "-", "-"],
        ["-", "-", "10.0.0.7", "-", "-", "-", "-", "3/s"],
    ]
    assert (await kraft("set", "alice", "--read", "none"))[0] == 0
    assert node.node.image.access.quotas[QuotaEntity("alice")] == {"producer_byte_rate": 10e6}
    assert (await kraft("delete", "alice", "--client", "billing"))[
        1
    ] == "Deleted the quota of user alice and client billing.\n"
    assert len(json.loads((await kraft("list", "--format", "json"))[1])) == 4


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("arguments", "code", "reason"),
    [
        (("set", "alice"), 2, "Give a limit"),
        (("set", "--write", "1MB"), 2, "whom"),
        (("set", "alice", "--write", "fast"), 2, "such as 50MB"),
        (("set", "alice", "--default", "--write", "1MB"), 2, "leave one out"),
        (("set", "alice", "--connections", "1"), 1, "connection_creation_rate"),
        (("set", "--address", "here", "--connections", "1"), 1, "no IP address"),
        (("delete", "bob"), 3, "no quota of user bob"),
    ],
)
async def test_a_mistake_is_explained(kraft, arguments, code, reason):
    ended = await kraft(*arguments)
    assert (*ended[:2], reason in ended[2]) == (code, "", True), ended
