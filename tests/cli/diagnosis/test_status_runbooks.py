"""`kraft status` names runbooks that exist where it runs, whatever release the nodes have."""

from pathlib import Path

from broker.health.conditions import Condition
from cli.diagnosis import status
from cli.diagnosis.status_text import lines


def runbook_of(name, recipe):
    nodes = [
        dict.fromkeys(status.NodeStatus.__annotations__)
        | {"node_id": number, "state": state, "http": f"http://n{number}"}
        for number, state in enumerate(["fenced", "ready"])
    ]
    document = status._document("id", None, nodes)
    document["conditions"] = [{"name": name, "severity": "notice", "message": "", "recipe": recipe}]
    (row,) = (line for line in lines(document, wide=False) if line.startswith(f"{name} "))
    return row.split(maxsplit=2)[2]


def test_each_condition_has_a_file_and_a_heading_of_this_installation(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for condition in Condition:
        path, _, anchor = runbook_of(condition.label, "docs/older_page.md#gone").partition(" #")
        assert Path(path).is_file()
        assert anchor == condition.recipe.partition("#")[2]


def test_a_condition_of_a_newer_release_leads_to_the_manual_of_a_node_that_runs():
    assert runbook_of("new", "docs/new_page.md#part") == "http://n1/console/manual/new_page.md#part"
