"""ACLs change in an order that opens nothing and locks nobody out, and what is hidden is never taken for missing."""

import json
import tomllib

import pytest

from metadata.access.acl_filter import acl_of_codes
from metadata.requests import AlterAclsRequest

pytestmark = pytest.mark.long
OPEN_WITHOUT_ACL = ["allow.everyone.if.no.acl.found=true"]


def user(name, *, allow=(), deny=()):
    """The table of a user, each of whose entries is given as `read orders`."""

    def entries(texts):
        return ", ".join("{{ operations = '{}', topics = '{}' }}".format(*text.split()) for text in texts)

    return f"[users.'{name}']\nallow = [{entries(allow)}]\ndeny = [{entries(deny)}]\n"


@pytest.mark.ci
async def test_denies_come_first_and_go_last_and_only_with_their_option(real):
    await real.do("acl enforce report", "acl grant a read old", "acl grant a write x --deny", "acl grant b read old")
    await real.do("quota set a --client c --read 1", "quota set b --read 1")
    text = user("a", allow=["read *"], deny=["read secret"]) + "[topics.secret]"
    steps = (await real.plan(text, "--remove-denies"))["steps"]
    assert [(step["action"], [acl["permission"] for acl in step.get("acls", ())]) for step in steps] == [
        ("add_acls", ["DENY", "ALLOW"]),
        ("create_topic", []),
        ("remove_acls", ["ALLOW"]),
        ("remove_acls", ["DENY"]),
        ("set_quota", []),
    ]
    assert (await real.apply(text)).code == 1
    assert "only --remove-denies" in (await real.apply(text, "--yes")).out
    wanted = {"a ALLOW READ TOPIC *", "a DENY READ TOPIC secret", "b ALLOW READ TOPIC old"}
    assert real.acls() == wanted | {"a DENY WRITE TOPIC x"}
    assert [entity.user for entity in real.node.image.access.quotas] == ["b"]
    assert (await real.apply(text, "--remove-denies --yes")).code == 0
    assert real.acls() == wanted


@pytest.mark.ci
async def test_the_last_acl_of_a_resource_stays_if_everyone_would_get_in(start):
    async with start(settings=OPEN_WITHOUT_ACL, users=["a"]) as real:
        await real.do(
            "acl grant a read,write lone", "acl grant a read 'pay-*' pay-1 'x*' shared", "acl grant b read shared x"
        )
        ended = await real.apply(user("a"), "--yes --remove-denies")
        assert (ended.code, ended.out.count("would open the resource")) == (0, 3)
        of_a = {"a ALLOW WRITE TOPIC lone", "a ALLOW READ TOPIC pay-*", "a ALLOW READ TOPIC x*"}
        assert real.acls() == of_a | {"b ALLOW READ TOPIC shared", "b ALLOW READ TOPIC x"}
        assert (await real.plan(user("a")))["steps"] == []


async def test_the_first_acls_of_an_open_cluster_do_not_lock_out_their_author(start):
    async with start(settings=OPEN_WITHOUT_ACL, users=["ci"]) as real:
        denied = user("a", deny=[f"read t{number}" for number in range(1001)])
        others = f"{denied}[users.b]\ndeny = [{{ operations = 'alter', cluster = true }}]\n"
        assert "ci would be locked out" in (await real.apply(others, user="ci")).err
        text = f"{others}[users.ci]\nallow = [{{ operations = 'admin' }}]"
        refused = await real.apply(text, user="ci")
        assert (refused.code, "topic t7 is open to everyone" in refused.out) == (1, True)
        assert (await real.apply(text, "--yes", user="ci")).code == 0


async def test_a_new_deny_needs_yes_only_if_it_takes_a_permission_away(start):
    async with start(users=["a"]) as real:
        await real.do("acl grant a read 'pay-*'", "acl grant '*' write logs")
        for name, deny, takes_away in [
            ("a", "describe pay-1", True),
            ("a", "all *", True),
            ("b", "write lo*", True),
            ("*", "read pay-1", True),
            ("a", "write pay-1", False),
            ("a", "read other", False),
            ("b", "read pay-1", False),
        ]:
            addition = (await real.plan(user(name, deny=[deny])))["steps"][0]
            assert addition["is_destructive"] == takes_away, (name, deny)


async def test_a_new_user_has_its_quota_before_it_is_let_in_and_a_misspelled_one_gets_neither(start):
    async with start(users=["ann"]) as real:
        quota = "[quotas.clients.c]\nread = 1"
        steps = (await real.plan(user("ann", allow=["read t"]) + quota))["steps"]
        assert [step["action"] for step in steps] == ["set_quota", "add_acls"]
        refused = await real.apply(user("Ann", allow=["read t"]) + quota)
        assert (refused.code, "capitals matter" in refused.err, real.node.image.access.quotas) == (4, True, {})


@pytest.mark.ci
async def test_files_that_would_lock_out_the_one_who_applies_change_nothing(start):
    async with start(users=["ci"]) as real:
        await real.do("acl grant ci admin")
        before = real.acls()
        for text in (
            user("ci", allow=["all *"]),
            user("*", deny=["describe-configs t"]),
            user("root", deny=["read t"]),
        ):
            ended = await real.apply(f"{text}[topics.t]", "--yes", user="ci")
            assert (ended.code, real.acls(), real.node.image.topic("t")) == (4, before, None), ended
        narrower = "[users.ci]\nallow = [{ operations = 'alter,describe-configs', cluster = true }]"
        assert (await real.apply(narrower, "--yes", user="ci")).code == 0
        assert (await real.apply(narrower, "--dry-run", user="ci")).code == 0


@pytest.mark.ci
async def test_a_hidden_thing_is_not_taken_for_a_missing_one(start):
    async with start(users=["team"]) as real:
        await real.do("topic create own-1 hidden half -c segment.ms=1h", "group config g -c share.order=key")
        await real.do(
            "acl grant team all 'own-*'", "acl grant team describe half", "acl grant team create,describe --cluster"
        )
        await real.do("quota set team --read 1GB", "schema compatibility hidden-value --set FULL")
        for text in (
            "[topics.hidden]",
            "[topics.half]",
            "[groups.g]",
            "[users.team]",
            "[schemas.hidden-value]\ncompatibility='FULL'",
        ):
            for options in ("--dry-run", "--yes"):
                ended = await real.apply(f"[topics.own-2]\n{text}", options, user="team")
                assert (ended.code, ended.out, real.node.image.topic("own-2")) == (6, "", None), ended
        exported = await real.kraft("apply --export", user="team")
        document = tomllib.loads(exported.out)
        assert (list(document), list(document["topics"])) == (["cluster_id", "topics"], ["own-1"])
        assert "only what team may see" in exported.err
        assert (await real.apply(exported.out, "--dry-run")).code == 0
        assert (await real.apply("[topics.own-2]", user="team")).code == 0


async def test_a_user_who_may_only_describe_detects_drift_and_changes_nothing(start):
    async with start(users=["ci"]) as real:
        await real.do("topic create t", "acl grant ci describe,describe-configs '*' -g '*' --cluster")
        tables = [
            "[topics.t]\nsegment.ms = 1",
            "[topics.t]\npartitions = 2",
            "[topics.new]",
            "[groups.g]\nshare.order = 'key'",
            "[quotas.clients.c]\nread = 1",
            user("a", allow=["read t"]),
        ]
        for text in tables:
            assert (await real.apply(text, "--dry-run", user="ci")).code == 7, text
            refused = await real.apply(text, "--yes", user="ci")
            assert (refused.code, "so nothing was changed" in refused.err) == (6, True), refused


async def test_an_export_keeps_unusual_names_and_has_no_secret(start):
    async with start(users=["ann.lee"]) as real:
        await real.do(
            "acl grant ann.lee read -g 'a*' -g 'it''s \"x\"\u200e' --literal --host ::1",
            "acl grant 'CN=a, O=b' read t --literal",
            "acl grant '*' write --transactional-id 'tx*' --deny",
            "quota set --default --default client --write 1001",
            "quota set 'a,b' --literal --request-time 0.5",
            "quota set --address ::1 --connections 3",
            "topic create a.b -c retention.queue=default -c min.cleanable.dirty.ratio=1e-5 -c cleanup.policy=",
            "group config 'a/b.c ü' -c share.urgent.topics=007",
        )
        unmatched = acl_of_codes(2, 3, 3, 3, name="t", principal="User:ann.lee", host="localhost")
        await real.node.admin(AlterAclsRequest(added=(unmatched,)), timeout_s=30)
        exported = (await real.kraft("apply --export")).out
        assert "secret" not in exported
        assert tomllib.loads(exported)["topics"]["a.b"]["retention"] == {"queue": ["default"]}
        assert (await real.apply(exported, "--dry-run --remove-denies")).code == 0
        expected = json.loads((await real.kraft("apply --export --format json")).out)
    async with start(users=["ann.lee"], name="copy") as copy:
        ended = await copy.apply(exported.replace("cluster_id", "# cluster_id"))
        assert ended.code == 0, ended
        found = json.loads((await copy.kraft("apply --export --format json")).out)
        assert found | {"cluster_id": ""} == expected | {"cluster_id": ""}
