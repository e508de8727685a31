"""A backup does not take a topic or group that its user may not see for deleted (R9)."""

import json

import pytest

from tests.cli.backups.failures import files_in
from tests.cli.backups.kept_checkpoints import numbers_in

RIGHTS = "read,describe-configs"


@pytest.fixture
async def nightly(kraft, source, folder, tmp_path):
    """Runs the backup of the user `team`, which has backed up two topics and a group once."""
    await source.http("POST", "/users", json={"user_name": "team", "password": "the team's password"})
    (tmp_path / "password").write_text("the team's password")
    await kraft(source, "acl", "enforce", "report")
    await kraft(source, "acl", "grant", "ANONYMOUS", "admin")
    for name in ("shop-orders", "shop-payments"):
        await source.create(name)
        await kraft(source, "acl", "grant", "team", RIGHTS, name)
    await source.commit("billing", 0, "shop-orders")
    await kraft(source, "acl", "grant", "team", "describe", "-g", "billing")
    await source.http("PUT", "/access-control", json={"control": "on"})

    async def run(*options, pattern="shop-.*", code=0):
        login = "--user", "team", "--password-file", "password"
        return await kraft(source, "backup", folder, "--topics", pattern, "--keep", 1, *login, *options, code=code)

    await run()
    return run


@pytest.mark.ci
async def test_r9_a_hidden_topic_stops_the_backup_in_the_same_way_whether_or_not_it_exists(
    kraft, source, folder, nightly
):
    before = files_in(folder)
    await kraft(source, "acl", "revoke", "team", RIGHTS, "shop-payments", "-y")
    said = (await nightly(code=6)).err
    assert "checkpoint 1 has topic shop-payments, which this user may not see" in said
    assert (await nightly("--dry-run", code=6)).err == said
    await source.http("DELETE", "/topics/shop-payments")
    assert (await nightly(code=6)).err == said
    await kraft(source, "acl", "revoke", "team", RIGHTS, "shop-orders", "-y")
    assert "topic shop-orders, topic shop-payments" in (await nightly(code=6)).err
    assert files_in(folder) == before


async def test_r9_a_topic_or_group_counts_as_deleted_if_the_cluster_says_so(source, folder, nightly):
    await source.http("DELETE", "/topics/shop-payments")
    await source.http("DELETE", "/consumer-groups/billing")
    assert "deleted permanently: shop-payments" in (await nightly()).out
    assert numbers_in(folder) == [2]


@pytest.mark.ci
async def test_r9_a_hidden_group_stops_the_backup_unless_the_user_sees_all_groups(kraft, source, nightly):
    await kraft(source, "acl", "revoke", "team", "describe", "-g", "billing", "-y")
    assert "has group billing" in (await nightly(code=6)).err
    acl = {"resource_type": "CLUSTER", "resource_name": "kafka-cluster", "pattern_type": "LITERAL", "host": "*"}
    await source.http(
        "POST", "/acls", json=acl | {"principal": "User:team", "operation": "DESCRIBE", "permission": "ALLOW"}
    )
    await source.http("DELETE", "/consumer-groups/billing")
    await nightly()


@pytest.mark.ci
async def test_a_topic_can_be_left_out_on_purpose(kraft, source, folder, nightly):
    await kraft(source, "acl", "revoke", "team", RIGHTS, "shop-payments", "-y")
    await nightly(pattern="shop-orders")
    assert numbers_in(folder) == [1, 2]
    await nightly(code=6)  # a checkpoint with another pattern in between hides nothing
    assert json.loads((await nightly("--leave-out-hidden", "--format", "json")).out)["lost_topics"] == ["shop-payments"]
    await nightly()
    assert numbers_in(folder) == [2, 4]


@pytest.mark.ci
async def test_the_checkpoint_of_a_user_with_more_rights_stops_nothing(kraft, source, nightly, folder):
    await source.create("shop-secrets")
    await kraft(source, "backup", folder)
    await nightly()
    assert numbers_in(folder) == [2, 3]
