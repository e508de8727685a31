"""No action ignores an option, and no dry run changes anything. The cases come from the table of commands.

Each action in `ACTIONS` runs with each further option of its command, against real nodes. A request that would change
something is recorded and ends the command, so the cluster stays the same for all lines.
"""

import asyncio
import re
import shlex

import pytest
import pytest_asyncio
from structlog.testing import capture_logs

from cli.client.http_client import HttpClient
from cli.main import run
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.strict_parsing import name_of
from tests.api.http.harness.queues import HttpQueue
from tests.api.http.harness.real_groups import group_cluster
from tests.cli.harness.command_table import all_commands, own_options

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.regression]
ACTIONS = {
    "acl check": ["alice read t"],
    "acl enforce": ["", "on"],
    "acl grant": ["alice describe t"],
    "acl list": [""],
    "acl revoke": ["alice", "alice describe --transactional-id x"],
    "apply": ["kraft.toml", "--export"],
    "backup": ["", "backups --keep 1 --dry-run", "backups --check-age 1d"],
    "broker drain": ["1"],
    "group cancel": ["q -o 1", "q --key k", "q --ref t:0:1:5f1c09a2be37d846"],
    "group config": ["g"],
    "group delete": ["g", "--matching .*"],
    "group jobs": ["q", "q --ref t:0:1:5f1c09a2be37d846"],
    "group list": [""],
    "group retry": ["q", "q 0", "q --discard", "q --resend", "q --summary"],
    "group run-now": ["q -o 1", "q --all"],
    "group seek": ["g --to end", "g --by 1", "q --to start"],
    "partition balance": ["--sample 1s --dry-run"],
    "partition list": [""],
    "partition move": ["t --to 2", "moving --cancel"],
    "partition repair": ["t-0"],
    "partition transfer-leader": ["t-0", "t --preferred", "t-0 --unclean"],
    "quorum recover": [""],
    "quota delete": ["alice"],
    "quota set": ["alice --write 1MB/s"],
    "restore": ["backups --list", "backups --dry-run", "backups --prefix new-"],
    "schedule create": ["t v --delay 1h", "t v --id i --cron @hourly"],
    "schedule list": ["t"],
    "schedule transfer": ["alice --to bob"],
    "schema compatibility": [""],
    "schema delete": ["s"],
    "schema get": ["s"],
    "schema import": ["--from REGISTRY"],
    "schema list": [""],
    "topic add-partitions": ["t -n 1"],
    "topic config": ["t"],
    "topic create": ["new"],
    "topic delete": ["t"],
    "topic describe": [""],
    "topic list": [""],
    "topic trim": ["t --before end"],
    "transaction abort": ["x", "--partition t-0 --producer-id 7"],
    "transaction list": ["", "--hanging"],
    "user delete": ["alice"],
    "shims kafka-consumer-groups": [
        "--list",
        "--delete --group g",
        "--reset-offsets --group g --all-topics --to-latest",
    ],
}
"""The arguments with which each action of a command runs."""
DRY_IN_DATABASE = {"inbox retry", "inbox drop", "outbox retry", "outbox drop"}
"""These send no request, so tests/cli/jobs checks their dry runs."""
NOT_RUN = {
    *("up", "down", "purge", "init", "node", "node certificate", "doctor", "status", "open", "client-config"),
    *("log dirs", "log verify", "log dump", "log export", "user create", "user password", "schema register"),
    *("schema check", "produce", "consume", "work", "top", "group describe", "mirror", "mirror promote"),
    *("inbox parked", "inbox resume", "inbox reset", "outbox failed", *DRY_IN_DATABASE),
}
"""The commands whose options are about files, processes or streams. tests/clients compares the shims with Kafka's."""
UNSEEN = {
    # These are read only after the action's first change.
    "broker drain 1": "--replication-factor --throttle --to --wait",
    "partition move t --to 2": "--wait",
    "partition repair t-0": "--accept-loss",
    "partition transfer-leader t-0": "--keep",
    "group retry q 0": "--resend",
    "schema delete s": "--permanent",
    # These matter only in another state of the cluster or the backup.
    "backup backups --check-age 1d": "--topics",
    "apply kraft.toml": "--remove-denies",
    "group delete g": "--if-exists",
    "restore backups --dry-run": "--with-schedules",
    "restore backups --prefix new-": "--allow-expiry --with-schedules",
    "topic create new": "--if-not-exists",
    "topic delete t": "--if-exists",
    "transaction list --hanging": "--limit",
    "user delete alice": "--if-exists",
    # This matters only for a name that ends with a star.
    "acl check alice read t": "--literal",
    "acl revoke alice describe --transactional-id x": "--literal",
    # These can't change the outcome: they say what the action does anyway, or tune what a dry run leaves out.
    "backup backups --keep 1 --dry-run": "--take-over --verify --wait",
    "group delete --matching .*": "--if-exists",
    "group retry q --summary": "--dry-run",
    "partition balance --sample 1s --dry-run": "--throttle",
    "partition move moving --cancel": "--wait",
    "schema import --from REGISTRY": "--from-ca-file",
    "shims kafka-consumer-groups --delete --group g": "--execute",
    "shims kafka-consumer-groups --reset-offsets --group g --all-topics --to-latest": "--dry-run",
}
"""The options that an action accepts, although they make no difference here."""
VALUES = {
    **dict.fromkeys(("--topic", "--topics"), "t"),
    **dict.fromkeys(("--since", "--until"), "-1h"),
    **dict.fromkeys(("--at", "--to-datetime"), "2100-01-01T00:00:00Z"),
    **dict.fromkeys(("--host", "--address"), "192.0.2.1"),
    "--config": "retention.ms=5",
    "--cron": "@daily",
    "--header": "a=b",
    "--throttle": "1MB/s",
    "--timezone": "UTC",
}
READING_POSTS = re.compile(r"changes:preview|-preview$|:check|/compatibility/")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def servers(tmp_path_factory):
    """Three nodes with something for each action to act on. Yield an address, and a folder with their backup."""
    folder = tmp_path_factory.mktemp("options")
    with pytest.MonkeyPatch.context() as patch, capture_logs():
        patch.setattr("broker.groups.share.group.HTTP_IDLE_MS", 0)
        async with group_cluster(folder, replicas=1) as api:
            address = f"127.0.0.1:{api.cluster.nodes[0].http.port}"
            patch.setenv("KRAFT_BOOTSTRAP_SERVER", address)
            await prepare(api, folder)
            yield address, folder


async def prepare(api, folder):
    await api.replicated("t", [[1], [1]])
    await api.replicated("moving", [[1]])
    (folder / "kraft.toml").write_text("[topics.t]\nsegment.ms = '1h'")
    await api.cluster.led("t", 2)
    await api.produce("t", 0, "a", "b")
    await api.commit("g", {("t", 0): 0})
    await api("POST", "/subjects/s/versions", json={"schema": '"int"'})
    queue = HttpQueue(api)
    queue.path = queue.path.replace(f"/{queue.name}", "/q")
    queue.name = "q"
    await queue.create("dead", "delayed")
    dead, delayed = await queue.acquire(timeout=30_000)
    await queue.acknowledge("reject", [dead])
    await queue.acknowledge("release", [delayed], delay_ms=3_600_000)
    await queue.described(dead_count=1)
    for line in (
        "user create alice --random",
        "acl enforce report",
        "acl grant alice read t",
        "quota set alice --read 1MB/s",
        f"backup {folder}/backups",
    ):
        assert await asyncio.to_thread(run, line.split()) == 0, line
    for _ in range(8):
        await api.produce("moving", 0, "x" * 900_000)
    assert (
        await asyncio.to_thread(run, ["partition", "move", "moving", "--to", "2", "--throttle", "1KB/s", "--no-wait"])
        == 0
    )


@pytest.fixture
def trace(servers, monkeypatch, capfd):
    """Run a line with -y. Return its exit code, its requests that read, those that change, and its output."""
    address, folder = servers
    monkeypatch.chdir(folder)
    send = HttpClient.request

    async def call(words):
        reads = set()
        changes = set()

        def request(client, sent, **options):
            text = re.sub(r"\d{10,}", "TIME", f"{sent.method} {sent.target} {bytes(sent.body or b'').decode()}")
            is_dry = re.search(r'"(dry_run|validate_only)": ?true|validate_only=true', text)
            if sent.method != "GET" and not is_dry and not READING_POSTS.search(sent.target):
                changes.add(text)
                raise Failure("the test allows no change")
            reads.add(text)
            return send(client, sent, **options)

        monkeypatch.setattr(HttpClient, "request", request)
        capfd.readouterr()
        code = await asyncio.to_thread(run, ["-y", *(word.replace("REGISTRY", f"http://{address}") for word in words)])
        return code, reads, changes, capfd.readouterr()

    return call


def lines_of(command, arguments):
    """Yield the name of each option that the arguments lack, and the words that change it from its default."""
    for option in own_options(command):
        name = name_of(option)
        if name in command.common or option.hidden or not set(option.opts).isdisjoint(arguments):
            continue
        if option.is_flag:
            yield name, option.secondary_opts if option.default is True else [name]
        else:
            yield name, [f"{name}={VALUES.get(name, getattr(option.type, 'choices', ['2'])[-1])}"]


async def test_the_table_has_every_command_with_options():
    commands = {name: command for name, command in all_commands().items() if own_options(command) and name}
    dry = {name for name, command in commands.items() if "--dry-run" in map(name_of, command.params)}
    own = {
        name
        for name, command in commands.items()
        if not name.startswith("shims") and any(option.expose_value for option in own_options(command))
    }
    assert dry - ACTIONS.keys() == DRY_IN_DATABASE
    assert own - ACTIONS.keys() == NOT_RUN


@pytest.mark.parametrize("name", ACTIONS)
async def test_each_option_changes_what_an_action_does_or_is_refused(trace, name):
    command = all_commands()[name]
    for arguments in map(shlex.split, ACTIONS[name]):
        words = [*name.split(), *arguments]
        plain = await trace(words)
        assert plain[0] != ExitCode.USAGE, (words, plain[3])
        unseen = {option for option, added in lines_of(command, arguments) if await trace([*words, *added]) == plain}
        assert unseen <= set(UNSEEN.get(" ".join(words), "").split()), words


@pytest.mark.parametrize("option", ["--dry-run", "--validate-only"])
async def test_no_dry_run_sends_a_request_that_changes_anything(trace, option):
    for name, command in all_commands().items():
        if option not in map(name_of, command.params) or name in DRY_IN_DATABASE:
            continue
        for arguments in map(shlex.split, ACTIONS[name]):
            words = [*name.split(), *arguments, option]
            for added in ([], *(added for _, added in lines_of(command, [*arguments, option]))):
                _, _, changes, _ = await trace([*words, *added])
                assert changes == set(), [*words, *added]
