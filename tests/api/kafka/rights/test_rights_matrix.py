"""Every API, version and variant of a request, with clients of each kind: see `rights_matrix`."""

from api.kafka.registry import VERSIONS
from tests.api.kafka.harness.rights_matrix import RECORDED, record


async def test_each_api_needs_what_was_recorded(tmp_path):
    recorded = RECORDED.read_text()
    found = await record(tmp_path)
    assert {line.split()[0] for line in found.splitlines()} == {key.name for key in VERSIONS}
    again = "if intended: python -m tests.api.kafka.harness.rights_matrix --rewrite, and review the change"
    assert found == recorded, again
