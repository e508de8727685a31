"""The inbox behaves in the same way with each library and driver (P9)."""

import pytest

from tests.python.databases.matrix import SET_UPS, run_suite

# A handler's transaction is always of one kind. CI has the set-ups that the other tests of this folder lack.
CHOSEN = [
    pytest.param(set_up, id=param.id, marks=pytest.mark.ci if is_in_ci else pytest.mark.regression)
    for param in SET_UPS
    for set_up in param.values
    for is_in_ci in [param.marks[0].name == "ci" and set_up.driver in ("asyncpg", "psycopg")]
    if set_up.tx == "session" or set_up.library == "django"
]


@pytest.mark.parametrize("set_up", CHOSEN)
def test_the_inbox_behaves_alike_in_each_set_up(set_up, request):
    run_suite("tests.python.inbox.behaviour", set_up, request)


@pytest.mark.parametrize("set_up", CHOSEN)
def test_a_handler_does_the_same_as_in_a_plain_loop_with_a_transaction_for_each_record(set_up, request):
    run_suite("tests.python.inbox.differential", set_up, request)
