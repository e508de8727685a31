"""No route's permissions change unless someone has reviewed the change."""

from tests.api.http.harness.rights_matrix import RECORDED, declared_lines


def test_each_route_needs_the_recorded_permissions():
    advice = (
        "if this is intended, run python -m tests.api.http.harness.rights_matrix --rewrite, and review the difference"
    )
    assert declared_lines() == RECORDED.read_text().splitlines(), advice
