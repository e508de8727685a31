"""Files are read as people save them, and each mistake is named with its file and line before any request."""

from pathlib import Path

import pytest

from cli.applying.files import read_files
from cli.main import run
from cli.terminal.failure import Failure

pytestmark = pytest.mark.usefixtures("away")


def read(*texts):
    for number, text in enumerate(texts):
        Path(f"{number}.toml").write_bytes(text if isinstance(text, bytes) else text.encode())
    return read_files([Path(f"{number}.toml") for number in range(len(texts))])


def settings_of(owner):
    return {name: setting.value for name, setting in owner.settings.items()}


@pytest.mark.parametrize(
    "text",
    [
        '[topics.t]\nretention.ms = "2d"',
        '[topics.t]\n"retention.ms" = 172_800_000',
        '[topics.t.retention]\nms = "48h"',
        'topics.t = { retention.ms = "2d" }',
        '\ufeff[topics.t]\r\nretention.ms = "2d"\r\n',
        '[topics.t]\r\nretention.ms = "2d"\r\n'.encode("utf-16"),
    ],
)
def test_spellings_and_encodings_of_a_file_mean_the_same(text):
    assert settings_of(read(text).topics["t"]) == {"retention.ms": "172800000"}


def test_values_may_be_flags_lists_and_default():
    wanted = read(
        "[topics.t]\ndeletion.protection = true\ncleanup.policy = ['compact', 'delete']\nsegment.ms = 'default'\n"
        "retention.queue = ['default']\n[groups.q]\nshare.retry.delays.ms = ['1s', 5]"
    )
    assert settings_of(wanted.topics["t"]) == {
        "deletion.protection": "true",
        "cleanup.policy": "compact,delete",
        "segment.ms": None,
        "retention.queue": "default",
    }
    assert settings_of(wanted.groups["q"]) == {"share.retry.delays.ms": "1000,5"}


def test_a_later_file_overrides_by_key():
    wanted = read(
        "[topics.t]\npartitions = 6\nretention.ms = 1\nsegment.ms = 2\n[quotas.users.a]\nwrite = 1\nread = 2\n"
        "[users.a]\nallow = [{operations='read', topics='x'}]\ndeny = [{operations='read', topics='y'}]",
        "[topics.t]\n'retention.ms' = 3\n[quotas.users.a]\nread = 'none'\n"
        "[users.'User:a']\nallow = [{operations='write', topics='z'}]",
    )
    assert wanted.topics["t"].partitions.value == 6
    assert settings_of(wanted.topics["t"]) == {"retention.ms": "3", "segment.ms": "2"}
    assert [quota.limits for quota in wanted.quotas.values()] == [{"producer_byte_rate": 1, "consumer_byte_rate": None}]
    assert [entry.acl.pattern.name for acls in wanted.users["User:a"].acls.values() for entry in acls] == ["z", "y"]


MISTAKES = [
    ("# nothing\n", "0.toml: the file names nothing"),
    ("[topics.t]\n[topics.t]", "twice (at line 2"),
    ("[topic.t]", "0.toml:1: topic: unknown key: did you mean topics?"),
    ("[queues.q]", "write [groups.NAME]"),
    ("topics = 3", "0.toml:1: topics: expected a table"),
    ("[[topics]]\nname = 't'", "topics: expected a table"),
    ("cluster_id = ''", "a variable was not set"),
    ("[topics.'']", "a variable was not set"),
    ("[topics.'${NAME}']", "other characters"),
    ("[topics.__consumer_offsets]", "internal"),
    ("[topics.shop.orders]", 'needs quotes, as in [topics."shop.orders"]'),
    ("[topics.shop.orders]\npartitions = 1", 'needs quotes, as in [topics."shop.orders"]'),
    ("[topics.t]\n\nretension.ms = 1", "0.toml:3: topics.t.retension.ms: unknown key: did you mean retention.ms?"),
    ("[topics.t]\nreplicas = 1", "did you mean replication_factor?"),
    ("[topics.t]\npartitions = true", "0.toml:2: topics.t.partitions: expected a whole number"),
    ("[topics.t]\nretention.ms = '7GB'", "0.toml:2: topics.t.retention.ms: retention.ms=7GB: expected milliseconds"),
    ("[topics.t]\nretention.ms = '6M'", "minutes or months"),
    ("[topics.t]\nretention.ms = ''", "can't be ''"),
    ("[topics.t]\nretention.ms = 2027-01-01", "expected a text, a number"),
    ("[topics.t]\nretention.ms = 1\n'retention.ms' = 2", "twice, first on line 2"),
    ("[topics.t]\nmirror.source = 'x'", "files can't have this setting"),
    ("[groups.q]\nshare.paused = false", "files can't have this setting"),
    ("[groups.q]\nshare.rate.limit = '5/day'", "such as 20/s"),
    ("[users.a]\npassword = 'hunter2'", "files hold no passwords"),
    ("[users.a]\n[users.'User:a']", "twice, first on line 1"),
    ("[users.ann.lee]", 'as in [users."ann.lee"]'),
    ("[users.a]\nallow = [\n  {operations='read', topics=['']},\n]", "0.toml:2: users.a.allow[0]: a name or a value"),
    ("[users.a]\nallow = [{operations='read', topics=[]}]", "name a resource"),
    ("[users.a]\nallow = [{operations='admin', topic='t'}]", "did you mean topics?"),
    ("[users.a]\nallow = [{operations='admin', topics=[]}]", "admin covers everything"),
    ("[[users.a.deny]]\noperations='admin'\n[[users.a.deny]]\noperations='raed'\ntopics='t'", ":3: users.a.deny[1]"),
    ("[quotas.users.a]\nwrite = '1h'", "must be a rate"),
    ("[quotas.users.a]\nconnections = 1", "no limit of this entity"),
    ("[quotas.addresses.10.0.0.7]\nconnections = 1", "is no IP address"),
    ("[quotas.addresses.'::1']\n[quotas.addresses.'0::1']", "twice"),
    ("[schemas.s]\nschema = '''\n[x]\na = 1\n'''\ncompatibility = 'BOTH'", "0.toml:6: schemas.s.compatibility"),
    ("[schemas.s]\nschema = '1'", "add type"),
    ("[schemas.s]\nfile = 'gone.avsc'", "there is no file gone.avsc"),
    ("[schemas.s]", "the schema is missing"),
]


@pytest.mark.parametrize(("text", "expected"), MISTAKES)
def test_a_mistake_is_named_with_its_place(text, expected):
    with pytest.raises(Failure) as refused:
        read(text)
    assert expected in refused.value.message
    assert "hunter2" not in refused.value.message
    assert refused.value.exit_code == 2


def test_all_mistakes_of_all_files_are_named_at_once():
    with pytest.raises(Failure) as refused:
        read("[topics.a]\nx = 1\n[topics.b]\npartitions = 0", "y = 1")
    places = [line.partition(": ")[0] for line in refused.value.message.splitlines()[1:]]
    assert places == ["0.toml:2", "0.toml:4", "1.toml:1"]


@pytest.mark.parametrize(
    ("arguments", "code"),
    [([], 2), ([""], 2), (["gone.toml"], 3), (["--export", "a.toml"], 2), (["--export", "--dry-run"], 2)],
)
def test_a_wrong_command_line_sends_no_request(cluster, arguments, code):
    assert run(["-b", cluster.address, "apply", *arguments]) == code
    assert cluster.requests == []
