"""What operators see of transactions, and which they can abort (T1 to T3): routes, health, metrics, `kraft`."""

import asyncio
import json
from urllib.parse import quote

import pytest
from msgspec import Struct, msgpack
from structlog.testing import capture_logs
from yarl import URL

from api.http.metrics import transaction_series
from broker.transactions import hanging, search
from cli.main import run
from metadata.broker_reports import BrokerReport, HangingTransactions, troubles_of
from tests.api.http.harness.open_transactions import UNKNOWN_PRODUCER, Transactions, hang_at_once
from tests.api.http.harness.real_groups import C, group_cluster
from tests.api.http.harness.scrapes import Scraped
from tests.broker.nodes import LONG_TIMEOUTS
from tests.waiting import until

SETTINGS = [*LONG_TIMEOUTS, "broker.heartbeat.interval.ms=100"]
ODD = ["a/b", "50%2F", "{x}?y#z", "..", "x:abort", "a b+c&d", "\x1b[31mré\nd"]


@pytest.fixture
def size():
    return 1


@pytest.fixture
async def api(tmp_path, monkeypatch, size):
    """Node 1 has the topic `t`; each node is the only replica of a coordinator's partition."""
    hang_at_once(monkeypatch)
    async with group_cluster(tmp_path, size=size, replicas=1, settings=SETTINGS) as made:
        await made.replicated("t", [[1], [1]])
        await made.cluster.led("t", 2)
        yield made


@pytest.fixture
async def transactions(api):
    return await Transactions(api.cluster).start()


@pytest.fixture
def kraft(api, capfd):
    async def call(*arguments, code=0):
        with capture_logs():  # the nodes share the command's stdout
            capfd.readouterr()
            ended = await asyncio.to_thread(run, ["-b", api.cluster.url(""), "--timeout", "60", *arguments])
            out, err = capfd.readouterr()
        assert ended == code, err
        return out + err if code else out

    return call


async def abort_orphan(api, producer, partition=0, **options):
    path = f"{C}/topics/t/partitions/{partition}/hanging-transactions:abort"
    return await api("POST", path, json={"producer_id": producer.producer_id}, **options)


async def listed(api, query):
    """The ids of each page."""
    pages, url = [], api.cluster.url(f"{C}/transactions?{query}", node=2)
    while url:
        async with api.cluster.client.get(URL(url, encoded=True)) as answer:
            page = await answer.json()
        pages.append([one["transactional_id"] for one in page["data"]])
        url = page["metadata"]["next"]
    assert (page["total_count"], page["unanswered"]) == (sum(map(len, pages)), [])
    return pages


def name_at(transactions, broker_id):
    return next(name for name in "abc" if transactions.node.transactions.coordinator_of(name).broker_id == broker_id)


@pytest.mark.ci
async def test_looking_creates_no_topic_and_wrong_commands_are_explained(api, kraft):
    assert await kraft("transaction", "list") == await kraft("transaction", "list", "--hanging") == ""
    assert "no transactional id 'x'" in await kraft("transaction", "describe", "x", code=3)
    assert "no transactional id 'x'" in await kraft("transaction", "abort", "x", "-y", code=3)
    assert "confirm with -y" in await kraft("transaction", "abort", "x", code=1)
    assert "Give either" in await kraft("transaction", "abort", "x", "--partition", "t-0", code=2)
    assert "ID is empty" in await kraft("transaction", "describe", "", code=2)
    assert not api.cluster.running_nodes[0].transactions.has_topic


@pytest.mark.ci
@pytest.mark.parametrize("size", [3])
async def test_pages_have_each_id_of_all_coordinators_once(api, transactions, kraft, monkeypatch):
    short, long = [*ODD, *(f"id-{n}" for n in range(30))], ["é" * 16_000 + str(n) for n in range(3)]
    await asyncio.gather(*map(transactions.init, short + long))
    await transactions.begin("id-7", "t")
    (whole,) = await listed(api, "")
    assert (whole[:-3], sorted(whole[-3:])) == (sorted(short), long)
    assert await listed(api, "limit=3") == [whole[at : at + 3] for at in range(0, 40, 3)]
    assert await listed(api, "state=open") == [["id-7"]]
    assert await listed(api, f"contains={quote('+c&')}") == [["a b+c&d"]]
    assert await listed(api, f"contains={quote('+C&')}") == [["a b+c&d"]]
    monkeypatch.setattr(search, "PAGE_BYTES", 30)
    pages = await listed(api, "")
    assert ([name for page in pages for name in page], len(pages[-1])) == (whole, 1)
    rows = json.loads(await kraft("transaction", "list", "--limit", "20", "--format", "json"))
    assert [row["transactional_id"] for row in rows] == whole[:20]


@pytest.mark.ci
async def test_any_id_is_described_and_aborted_and_stays_text(transactions, kraft):
    for name in ODD:
        await transactions.begin(name, "t")
        shown = await kraft("transaction", "describe", name) + await kraft("transaction", "list", "--open")
        assert (shown.count("\n"), shown.count("Ongoing"), shown.count("t-0")) == (5, 2, 1), shown
        aborted = json.loads(await kraft("transaction", "abort", name, "-y", "--format", "json"))
        assert (aborted["transactional_id"], aborted["state"][-5:]) == (name, "Abort")
        await transactions.init(name)  # waits for the end
    assert len(transactions.replica("t").log.aborted_transactions(0, 2 * len(ODD))) == len(ODD)
    await transactions.commit("done", await transactions.begin("done", "t"))
    assert "CompleteCommit" in await kraft("transaction", "abort", "done", "-y", code=4)


@pytest.mark.ci
@pytest.mark.parametrize("size", [3])
async def test_every_node_names_the_command_that_ends_an_orphan(api, transactions, kraft, monkeypatch):
    nodes, name = api.cluster.running_nodes, name_at(transactions, 3)
    owned = await transactions.begin(name, "t", 1)
    await transactions.write(UNKNOWN_PRODUCER, "t")
    assert await transactions.check() == ["orphaned"]
    command = "kraft transaction abort --partition t-0 --producer-id 4242"
    await until(lambda: all(command in str(node.health().reasons) for node in nodes))
    assert command in await kraft("status", code=5)
    assert (await kraft("transaction", "list", "--hanging")).split()[5:] == ["orphaned", "t-0", "4242", "0", "-"]
    monkeypatch.setattr(transaction_series, "LATE_MS", -900_001)
    scraped = await Scraped.all(api)
    assert scraped.sum("kraft_transactions_hanging") == scraped.sum("kraft_transactions_open") == 1
    assert scraped.sum("kafka_cluster_partition_laststableoffsetlag", topic="t") == 2
    assert scraped.sum("kafka_server_replicamanager_partitionswithlatetransactionscount") == 2

    assert (await abort_orphan(api, owned, 1, node=2)).status == 409
    await kraft(*command.split()[1:], "-y")
    assert transactions.replica("t").log.aborted_transactions(0, 2) == ((4242, 0),)
    assert (await abort_orphan(api, UNKNOWN_PRODUCER, node=2)).status == 404
    await transactions.commit(name, owned)
    assert await transactions.check() == []
    await until(lambda: all(node.health().healthy for node in nodes))
    scraped = await Scraped.all(api)
    assert scraped.sum("kraft_transactions_ended_total", outcome="committed") == 1
    assert scraped.sum("kafka_cluster_partition_laststableoffsetlag") == scraped.sum("kraft_transactions_open") == 0


@pytest.mark.ci
@pytest.mark.parametrize("size", [3])
async def test_a_node_that_is_away_is_named_and_nothing_is_aborted_in_doubt(api, transactions, kraft):
    away = next(node.broker_id for node in api.cluster.running_nodes[1:] if not node.quorum.is_leader)
    await api.replicated("far", [[away]])
    await api.cluster.led("far", 1)
    here, there = name_at(transactions, 1), name_at(transactions, away)
    undecided, decided = await transactions.begin(there, "t"), await transactions.begin(here, "far")
    await api.cluster.members[away].leave()
    await until(lambda: transactions.node.image.leader_of(transactions.node.image.topic("far"), 0) is None)
    await transactions.commit(here, decided, waits=False)

    assert await transactions.check() == ["no_coordinator", "unfinished"]
    shown = await kraft("transaction", "list", code=5)
    assert all(text in shown for text in ("PrepareCommit", "may be incomplete: __transaction_state-"))
    assert f"broker {away} is" in await kraft("transaction", "list", "--hanging", code=5)
    assert "no leader" in await kraft("transaction", "describe", here)
    assert (await api("POST", f"{C}/transactions/{here}/abort")).status == 409
    refused = await abort_orphan(api, undecided)
    assert (refused.status, transactions.replica("t").log.log_end_offset) == (503, 1)
    assert "can't be asked" in refused.body["message"]


async def test_an_orphan_whose_producer_writes_meanwhile_is_left_alone(api, transactions, monkeypatch):
    await transactions.write(UNKNOWN_PRODUCER, "t")
    ask = transactions.node.coordinators.transaction_search.unfinished_of

    async def ask_then_write(producer_ids):
        found = await ask(producer_ids)
        await transactions.write(UNKNOWN_PRODUCER, "t", sequence=1)
        return found

    monkeypatch.setattr(transactions.node.coordinators.transaction_search, "unfinished_of", ask_then_write)
    assert (await abort_orphan(api, UNKNOWN_PRODUCER)).status == 409
    assert transactions.replica("t").log.has_open_transaction(*UNKNOWN_PRODUCER)


@pytest.mark.ci
async def test_a_node_checks_by_itself_from_the_first_transaction_on(api, monkeypatch):
    monkeypatch.setattr(hanging, "CHECK_INTERVAL_S", 0.01)
    transactions = await Transactions(api.cluster).start()
    await transactions.write(UNKNOWN_PRODUCER, "t")
    await until(lambda: "a transaction hangs" in str(transactions.node.health().reasons))


@pytest.mark.long
@pytest.mark.parametrize("size", [3])
async def test_a_coordinator_goes_on_where_its_partition_is_moved(api, transactions, kraft):
    name = name_at(transactions, 3)
    producer = await transactions.begin(name, "t")
    await kraft("partition", "move", "__transaction_state", "--to", "2", "-y")
    await transactions.commit(name, producer)
    assert transactions.node.transactions.coordinator_of(name).broker_id == 2
    assert transactions.replica("t").last_stable_offset == 2


async def test_a_former_coordinator_does_not_deny_a_transaction(transactions):
    found = await transactions.node.calls.call(1, search.FindUnfinished({0: 99, 1: 0}, frozenset({1})))
    assert list(found.unanswered) == [0]


@pytest.mark.ci
async def test_only_a_lasting_trouble_counts_and_a_new_coordinator_starts_again(transactions, monkeypatch):
    async def after(ms):
        since_ms = transactions.node.coordinators.hanging_watch._since_ms
        since_ms.update({suspect: then_ms - ms for suspect, then_ms in since_ms.items()})
        return await transactions.check()

    monkeypatch.setattr(hanging, "LASTING_MS", 300_000)
    producer = await transactions.begin("long", "t")
    await transactions.write(producer, "t", 1)  # its coordinator does not know of this partition
    transactions.node.coordinators.hanging_watch._leadership_changed.clear()
    assert await after(0) == await after(100_000) == []
    assert not transactions.node.coordinators.hanging_watch.is_unchecked, (
        "only an inherited transaction leaves health unknown (H4)"
    )
    assert await after(600_000) == ["orphaned"]
    assert await after(200_000) == ["orphaned", "overdue"]
    transactions.node.transactions.shard("long").resign()
    await transactions.start()
    assert await after(0) == ["orphaned"]


def test_reports_are_summed_and_other_releases_read_them():
    class EarlierReport(Struct):
        linked: tuple[int, ...]

    sent = msgpack.encode(BrokerReport(linked=(2,), hanging_transactions=(HangingTransactions("new", 2, "t", 0, 7),)))
    assert msgpack.decode(sent, type=EarlierReport) == EarlierReport((2,))
    later, earlier = (msgpack.decode(one, type=BrokerReport) for one in (sent, msgpack.encode(EarlierReport(()))))
    troubles = troubles_of({1: later, 2: earlier, 3: later}, controller_id=1, silent=(), without_disk=())
    assert troubles.hanging_transactions == (HangingTransactions("new", 4, "t", 0, 7),)
