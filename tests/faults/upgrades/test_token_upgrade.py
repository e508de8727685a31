"""A token that names an audience logs in until `kraft cluster upgrade`, if the cluster expects none."""

import json
import subprocess
import time
from pathlib import Path

import pytest

from tests.broker.access.token_issuer import RSA, key_set, signed
from tests.faults.conftest import Form
from tests.faults.harness.cluster import KRAFT, Cluster
from tests.faults.harness.upgrades import RELEASE_OF_VERSION_3, unpack
from tests.waiting import wait_until


def statuses(cluster: Cluster, audience: str | None) -> list[int]:
    """What each node answers to a token for that audience."""
    token = signed(aud=audience, iat=int(time.time()), exp=int(time.time()) + 600)
    found = []
    for node in cluster.nodes.values():
        with node.client(timeout_s=30) as client:
            found.append(
                client.request("GET", "/v3/clusters/-/topics", None, {"Authorization": f"Bearer {token}"}).status
            )
    return found


@pytest.mark.long
@pytest.mark.suite("upgrades")
@pytest.mark.timeout(400)
def test_tokens_for_other_applications_log_in_until_the_upgrade(
    form: Form, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
):
    (tmp_path / "keys.json").write_text(json.dumps(key_set(("a", RSA))))
    with monkeypatch.context() as of_old_release:
        of_old_release.setenv("PYTHONPATH", unpack(RELEASE_OF_VERSION_3, tmp_path / "release"))
        cluster = form(
            3,
            f"sasl.oauthbearer.jwks.endpoint.url=file:{tmp_path}/keys.json",
            "sasl.oauthbearer.expected.issuer=https://idp",
        )
    cluster.kraft("topic", "create", "orders")
    for node in cluster.nodes.values():
        node.kill()
        node.start()
        cluster.wait_ready()
        assert statuses(cluster, "another-application") == [200] * 3
        assert "token accepted until the upgrade" in node.log_file.read_text()
    command = [str(KRAFT), "-b", cluster.servers, "--yes", "cluster", "upgrade"]
    upgrade = subprocess.run(command, capture_output=True, text=True, check=True)
    assert upgrade.stderr.count("sasl.oauthbearer.expected.audience is not set") == 3
    wait_until(lambda: statuses(cluster, "another-application") == [401] * 3, "every node refuses it")
    assert statuses(cluster, None) == [200] * 3
    cluster[1].kill()
    cluster[1].start()
    cluster.wait_ready()
    assert statuses(cluster, "another-application") == [401] * 3
