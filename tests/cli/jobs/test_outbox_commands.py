"""`kraft outbox` lists, retries and drops failed rows from a shell."""

import json
import os
import subprocess

import pytest
import sqlalchemy as sa

from kraft_log.outbox import Outbox
from tests.cli.jobs.workers import KRAFT

APPLICATION = """
import sqlalchemy
from sqlalchemy.ext.asyncio import create_async_engine
from kraft_log.outbox import Outbox

outbox = Outbox(sqlalchemy.create_engine("sqlite:///app.db"))
async_outbox = Outbox(create_async_engine("sqlite+aiosqlite:///app.db"))
"""


@pytest.mark.parametrize(
    "name",
    [
        pytest.param("app:outbox", marks=pytest.mark.regression),
        pytest.param("app:async_outbox", marks=pytest.mark.long),
    ],
)
def test_failed_rows_are_summed_up_selected_retried_and_dropped(tmp_path, kraft_client, kraft_topic, name):
    def kraft(*arguments, code=0):
        environment = {variable: value for variable, value in os.environ.items() if not variable.startswith("KRAFT_")}
        command = [KRAFT, "outbox", arguments[0], name, *arguments[1:]]
        ended = subprocess.run(
            command, cwd=tmp_path, env=environment, input="", capture_output=True, text=True, check=False
        )
        assert ended.returncode == code, ended.stderr
        return ended.stdout + ended.stderr

    (tmp_path / "app.py").write_text(APPLICATION)
    engine = sa.create_engine(f"sqlite:///{tmp_path}/app.db", poolclass=sa.NullPool)
    outbox = Outbox(engine, client=kraft_client)
    assert "with create_tables()" in kraft("status", code=1)
    outbox.create_tables()
    late = f"{kraft_topic}-late"
    with engine.begin() as tx:
        for key in ("alice", "bob", "carol", "carol"):
            outbox.send(tx, late, key, key=key)
    assert outbox.drain() == 0
    with engine.begin() as tx:
        tx.exec_driver_sql("UPDATE kraft_outbox SET status = 'in_doubt', error = 'perhaps sent' WHERE number = 1")
    assert "Failed: 4." in kraft("status")
    summary = json.loads(kraft("failed", "--summary", "--format", "json"))
    assert [(row["count"], row["status"]) for row in summary] == [(3, "refused"), (1, "in_doubt")]
    assert json.loads(kraft("failed", "--key", "bob", "--format", "json"))[0]["value"] == "bob"
    assert "These are the first 1." in kraft("failed", "--limit", "1")
    for verb in "retry", "drop":
        assert f"would {verb} 2 failed rows" in kraft(verb, "--key", "carol", "--since", "-1h", "--dry-run")
    assert "reason is empty" in kraft("drop", "--reason", "", "-y", code=2)
    assert "Give ids, a filter" in kraft("drop", "-y", code=2)
    assert "1 of them may have been written already" in kraft("retry", "--all", code=1)
    assert kraft("drop", "--key", "bob", "-y") == "Dropped 1 row.\n"
    kraft_client.create_topic(late, partitions=1)
    assert kraft("retry", "--kind", summary[0]["kind"]) == "Retrying 2 rows.\n"
    assert outbox.drain() == 2
    assert [row.key for row in outbox.failed_rows()] == [b"alice"]
    kraft_client.delete_topic(late)
