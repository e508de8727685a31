"""A rule that is added to `produce.py` must not be skipped by the fast path of `repeated_produce.py`.

The fast path lists the cases that it declines, so it would accept what a new rule refuses. A rule is a condition or a
call, so this file counts those in each function of `produce.py`, and says how the fast path does the same.
"""

import ast
from pathlib import Path

import pytest

SOURCE = (Path(__file__).parents[4] / "api/kafka/records/produce.py").read_text(encoding="utf-8")
STEPS = (ast.If, ast.IfExp, ast.While, ast.match_case, ast.ExceptHandler, ast.Raise, ast.Compare, ast.Call)

KNOWN = {
    "`_find` and `_may_use` require the permissions, and `_is_current` notices a change": {
        "_needs": 17,
        "_produce_asking": 12,
    },
    "`learn` and `_find` decline other versions, invalid acks, internal topics and topics that validate": {
        "handle": 19,
        "_refuse_internal": 2,
        "_begin_validation": 15,
    },
    "it calls the same `append_now`, and `batch_of` declines the first batch of a transaction": {"append_all": 48},
    "`batch_of` declines all but one whole batch, and zstd in the versions without it": {
        "_mutable_batch": 27,
        "_has_batch": 7,
    },
    "it uses `needs_walk` and the same sample, and declines costly checks": {"_begin_check": 27, "_start_check": 4},
    "`learn` remembers no partition while its first write is paced": {"_pause_before_first": 17},
    "`handle` declines a refusal that needs a confirmation": {"_confirm_refusal": 19},
    "`_answer` and `PendingProduce` wait and respond in the same way": {
        "conclude": 11,
        "_answer": 4,
        "_timeout_ms": 1,
        "_wait": 3,
        "_purgatory": 0,
        "_on_wait_end": 6,
        "_end_wait": 9,
        "_answer_later": 4,
        "_cancel_waits": 2,
        "_set_unknown": 5,
    },
    "it uses these functions too": {
        "_scope": 9,
        "__init__": 0,
        "refusal": 4,
        "wait_ms": 2,
        "refuse_all": 3,
        "_refusal": 11,
        "_record_errors": 17,
    },
    "these only refuse requests that it has declined": {"refuse": 3, "_closing": 2, "_not_written": 2},
}


def count_steps(source):
    """Return the number of conditions and calls in each function, including those of its inner functions."""
    outer = ast.parse(source).body
    nodes = [*outer, *(member for node in outer if isinstance(node, ast.ClassDef) for member in node.body)]
    return {
        node.name: sum(
            len(one.values) if isinstance(one, ast.BoolOp) else isinstance(one, STEPS) for one in ast.walk(node)
        )
        for node in nodes
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    }


def test_the_fast_path_knows_each_rule_of_produce():
    assert count_steps(SOURCE) == {name: count for counts in KNOWN.values() for name, count in counts.items()}, (
        "produce.py has changed. If it has a new rule, make repeated_produce.py apply it or decline such requests, and "
        "test that in test_repeated_produce.py. Then correct KNOWN."
    )


@pytest.mark.parametrize("body", ["if a:\n  if b: return", "if a or b: return", "check(a)\n if a: return"])
def test_a_new_condition_or_call_changes_the_count(body):
    assert count_steps(f"def f():\n {body}") != count_steps("def f():\n if a: return")
