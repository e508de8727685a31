"""The outbox behaves in the same way with each library, driver and kind of transaction, and shows no row (N3)."""

import pytest

from tests.python.databases.matrix import SET_UPS, run_suite


@pytest.mark.parametrize("set_up", SET_UPS)
def test_the_outbox_behaves_alike_in_each_set_up(set_up, request):
    run_suite("tests.python.outbox.behaviour", set_up, request)
