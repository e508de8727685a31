"""A yes counts only for what the question has shown, whatever others do while the operator thinks."""

import asyncio
import json

import pytest

from api.http.transactions import transactional_ids
from broker.transactions import transitions
from cli.terminal.invocation import Invocation
from kraft_log import Client
from tests.api.http.harness.open_transactions import Transactions
from tests.cli.backups.conftest import kraft, source

__all__ = ["kraft", "source"]
pytestmark = pytest.mark.ci


@pytest.fixture
async def other(source):
    """The client of another operator."""
    with Client(source.servers) as client:
        yield client


@pytest.fixture
def meanwhile(monkeypatch):
    """Run a function during the first question, and say yes. Return the list of questions. Later ones get a no."""
    questions = []

    def arrange(change):
        def confirm(question, **_):
            questions.append(question)
            if len(questions) == 1:
                change()
            return len(questions) == 1

        monkeypatch.setattr(Invocation, "may_prompt", True)
        monkeypatch.setattr("click.confirm", confirm)
        return questions

    return arrange


@pytest.mark.parametrize(("words", "code"), [(["delete", "t"], 3), (["trim", "t", "--before", "end"], 4)])
async def test_a_recreated_topic_keeps_its_records(kraft, source, other, meanwhile, words, code):
    def recreate():
        other.delete_topic("t", missing_ok=True)
        other.create_topic("t", partitions=1)
        other.send("t", "new")

    await asyncio.to_thread(recreate)
    meanwhile(recreate)
    await kraft(source, "topic", *words, code=code)
    assert (await kraft(source, "consume", "t", "--from-beginning")).out == "new\n"


async def test_a_topic_that_the_question_has_not_named_stays(kraft, source, other, meanwhile):
    await source.create("old", 1, 1)
    meanwhile(lambda: other.create_topic("new"))
    await kraft(source, "topic", "delete", "old", "new", "--if-exists")
    assert source.topic_names == ["new"]


async def test_a_new_version_of_a_subject_needs_another_answer(kraft, source, other, meanwhile):
    def register(*types):
        other.api.register_schema("s", {"schema": json.dumps(types)})

    await asyncio.to_thread(register, "int")
    questions = meanwhile(lambda: register("int", "string"))
    await kraft(source, "schema", "delete", "s", code=1)
    assert (len(questions), await asyncio.to_thread(other.api.list_subject_versions, "s")) == (2, [1, 2])


async def test_a_new_acl_needs_another_answer(kraft, source, other, meanwhile):
    def store(permission):
        pattern = {"resource_type": "TOPIC", "resource_name": "t", "pattern_type": "LITERAL"}
        entry = {"principal": "User:alice", "host": "*", "operation": "READ", "permission": permission}
        other.api.batch_create_acls({"data": [pattern | entry]})

    await kraft(source, "user", "create", "alice", "--random")
    await kraft(source, "acl", "enforce", "report")
    await asyncio.to_thread(store, "ALLOW")
    questions = meanwhile(lambda: store("DENY"))
    await kraft(source, "acl", "revoke", "alice", code=1)
    assert ["1 ACL of" in questions[0], "2 ACLs of" in questions[1]] == [True, True]
    assert len(source.node.image.access.acls) == 2


@pytest.mark.parametrize("checker", [transactional_ids, transitions], ids=["coordinator", "route"])
async def test_the_next_transaction_is_not_aborted(kraft, source, meanwhile, monkeypatch, checker):
    """The node that gets the request checks that, and so does the coordinator. Each is tested without the other."""
    monkeypatch.setattr(checker, "check_start", lambda *_: None)
    await source.create("t", 1, 1)
    transactions = await Transactions(source.cluster).start()
    producer = await transactions.begin("billing", "t")
    loop = asyncio.get_running_loop()

    async def go_on():
        await transactions.commit("billing", producer)
        await transactions.begin("billing", "t")

    meanwhile(lambda: asyncio.run_coroutine_threadsafe(go_on(), loop).result())
    assert "nothing was aborted" in (await kraft(source, "transaction", "abort", "billing", code=4)).err
    assert "Ongoing" in (await kraft(source, "transaction", "describe", "billing")).out


async def test_a_schedule_can_be_created_only_if_it_is_absent(kraft, source):
    await source.create("t", 1, 1)
    create = "schedule", "create", "t", "--id", "daily", "--if-not-exists"
    assert "Scheduled daily" in (await kraft(source, *create, "first", "--every", "1d")).out
    assert "Stored nothing" in (await kraft(source, *create, "second", "--delay", "10m")).out
    assert "first" in (await kraft(source, "schedule", "describe", "t", "daily")).out
