"""How the command line logs in: the password comes from a file, the environment or a prompt, never from arguments."""

import base64

import click
import pytest

from cli.client.login import Login, read_password_file


def basic(user: str, password: str) -> str:
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


def test_without_a_user_no_password_is_sent(kraft, cluster):
    assert kraft("topic", "list").code == 0
    assert {*cluster.authorizations} == {None}


def test_the_password_comes_from_a_file(kraft, cluster, away):
    (away / "secret").write_text("pass wörd:\nanother line\n", encoding="utf-8")
    assert kraft("topic", "list", "--user", "alice", "--password-file", "secret").code == 0
    assert kraft("--user", "alice", "--password-file", "secret", "topic", "list").code == 0
    assert {*cluster.authorizations} == {basic("alice", "pass wörd:")}


def test_the_login_comes_from_the_environment(kraft, cluster, monkeypatch):
    monkeypatch.setenv("KRAFT_USER", "alice")
    monkeypatch.setenv("KRAFT_PASSWORD", "wonderland")
    assert kraft("topic", "list").code == 0
    assert {*cluster.authorizations} == {basic("alice", "wonderland")}


def test_without_a_password_the_command_says_where_to_put_it(kraft, cluster):
    ended = kraft("topic", "list", "--user", "alice")
    assert ended.code == 6
    assert "the password of alice is needed" in ended.err
    assert "--password-file" in ended.err
    assert cluster.requests == []


@pytest.mark.parametrize(("content", "reason"), [("\n", "its first line is empty"), (None, "No such file")])
def test_a_useless_password_file_is_named(kraft, away, content, reason):
    if content is not None:
        (away / "secret").write_text(content)
    ended = kraft("topic", "list", "--user", "alice", "--password-file", "secret")
    assert ended.code == 6
    assert "secret" in ended.err
    assert reason in ended.err


def test_a_password_without_a_user_is_refused(kraft):
    assert kraft("topic", "list", "--password-file", "secret").code == 2


def test_a_wrong_password_is_named_by_its_file_and_not_printed(kraft, cluster, away):
    (away / "secret").write_text("wonderland")
    cluster.rules.append(lambda *_: (401, {"error_code": 40101, "message": "wrong user or password"}))
    ended = kraft("topic", "list", "--user", "alice", "--password-file", "secret")
    assert ended.code == 6
    assert ended.err == "kraft: wrong user or password; check the password of alice (secret)\n"


def test_another_users_cluster_in_the_folder_does_not_keep_a_command_from_a_named_one(kraft, cluster, away):
    (away / "kraft-data").mkdir()
    (away / "kraft-data" / "cluster.json").write_text("{}")  # as root, a test can't make it unreadable for itself
    assert kraft("topic", "list").code == 0
    assert kraft("shims", "kafka-topics", "--bootstrap-server", f"http://{cluster.address}", "--list").code == 0


def test_a_prompt_asks_once(monkeypatch):
    asked = []
    monkeypatch.delenv("KRAFT_PASSWORD", raising=False)
    monkeypatch.setattr(click, "prompt", lambda text, **how: asked.append((text, how["hide_input"])) or "wonderland")
    login = Login("alice", may_ask=True)
    assert [login.authorization, login.authorization] == [basic("alice", "wonderland")] * 2
    assert asked == [("Password of alice", True)]
    assert "wonderland" not in repr(login)


@pytest.mark.parametrize("things", ["topic", "group", "partition"])
def test_an_empty_list_is_plainly_empty_for_a_user_whom_no_acl_limits(kraft, cluster, monkeypatch, things):
    cluster.rules.append(lambda *_: (200, {"data": [], "metadata": {"next": None}}))
    monkeypatch.setenv("KRAFT_PASSWORD", "wonderland")
    assert kraft(things, "list", "--user", "alice").err.startswith(f"No {things}s yet")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_byte_order_mark_is_no_part_of_a_password(kraft, cluster, away, encoding):
    content = "wörd\r\nsecond".encode(encoding)
    (away / "secret").write_bytes(content)
    assert kraft("topic", "list", "--user", "alice", "--password-file", "secret").code == 0
    assert cluster.authorizations == [basic("alice", "wörd")]
    assert read_password_file(away / "secret") == "wörd"


def test_a_password_that_was_stored_with_the_mark_still_logs_in(kraft, cluster, away):
    (away / "secret").write_text("word", encoding="utf-8-sig")
    stored = [basic("alice", "\ufeffword")]
    cluster.rules.append(lambda *_: None if cluster.authorizations[-1:] == stored else (401, {"message": "wrong"}))
    assert kraft("topic", "list", "--user", "alice", "--password-file", "secret").code == 0
    stored.clear()
    assert kraft("topic", "list", "--user", "alice", "--password-file", "secret").code == 6
    assert len(cluster.authorizations) == 4
