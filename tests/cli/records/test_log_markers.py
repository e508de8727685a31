"""`kraft log dump|verify` show how transactions ended, and which are open."""

import json

from logstore.storage import PosixStorage
from tests.logstore.harness.owner import Owner
from tests.logstore.harness.transaction_harness import end, send


def test_markers_and_open_transactions_are_shown(kraft, tmp_path):
    folder = str(tmp_path / "data")
    owner = Owner(PosixStorage(), folder, reserved_bytes=0).open()
    for commits in (False, True):
        send(owner.log(), 7, b"ended")
        end(owner.log(), 7, commits=commits, coordinator_epoch=3)
    send(owner.log(), 7, b"open")
    owner.close()
    dump = ("log", "dump", "access", "--records", "--log-dir", folder)
    assert "headerKeys: [] endTxnMarker: ABORT coordinatorEpoch: 3\n" in kraft(*dump).out
    batches = json.loads(kraft(*dump, "--format", "json").out)
    assert [one.get("endTxnMarker") for one in batches] == [None, "ABORT", None, "COMMIT", None]
    (found,) = json.loads(kraft("log", "verify", "--log-dir", folder, "--format", "json").out)
    assert (found["verdict"], found["open_transactions"]) == ("ok", [{"producer_id": 7, "first_offset": 4}])
