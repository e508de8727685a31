"""`kraft user`: a new password comes from a prompt, a file or stdin, and only a random one is ever printed."""

import json

import pytest


@pytest.fixture
def users(cluster):
    """The passwords that the cluster got, by name."""
    found: dict[str, str] = {}

    def answer(method, path, document):
        name = path.removeprefix("/users").strip("/").removesuffix("/password")
        if method == "GET":
            return 200, {"data": [{"user_name": one, "mechanisms": ["SCRAM-SHA-256"], "kind": "x"} for one in found]}
        if method == "POST":
            if document["user_name"] in found:
                return 409, {"error_code": 409, "message": "user 'alice' already exists"}
            found[document["user_name"]] = document["password"]
            return 201, {"user_name": document["user_name"]}
        if name not in found:
            return 404, {"error_code": 404, "message": f"user {name!r} does not exist"}
        if method == "DELETE":
            del found[name]
        else:
            found[name] = document["password"]
        return 204, None

    cluster.replication.users = answer
    return found


def test_a_password_comes_from_stdin_or_a_file(kraft, users, away):
    ended = kraft("user", "create", "alice", "--new-password-file", "-", stdin=b"wonder land\r\nmore\n")
    assert ended == (0, "Created user alice.\n", "")
    (away / "new").write_text("secret\n")
    assert kraft("user", "create", "bob", "--new-password-file", "new").code == 0
    assert users == {"alice": "wonder land", "bob": "secret"}
    ended = kraft("user", "create", "alice", "--new-password-file", "new")
    assert ended.code == 4
    assert "already exists" in ended.err
    assert (kraft("user", "password", "alice", "--new-password-file", "-").code, users["alice"]) == (1, "wonder land")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_new_password_has_no_byte_order_mark(kraft, users, away, encoding):
    (away / "new").write_bytes(content := "wörd\r\n".encode(encoding))
    kraft("user", "create", "alice", "--new-password-file", "new")
    kraft("user", "create", "bob", "--new-password-file", "-", stdin=content)
    assert users == {"alice": "wörd", "bob": "wörd"}


def test_a_space_at_the_end_of_a_new_password_is_kept_and_mentioned(kraft, users):
    assert "ends with a space" in kraft("user", "create", "alice", "--new-password-file", "-", stdin=b"word \n").err
    assert users == {"alice": "word "}


def test_a_file_with_the_old_password_is_named(kraft, users, away):
    users |= {"alice": "old", "bob": "old"}
    (away / "client.properties").write_text(
        "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.username=alice\nsasl.password=old"
    )
    assert "old password is still in client.properties" in kraft("user", "password", "alice", "--random").err
    assert "Clients of bob need the new password" in kraft("user", "password", "bob", "--random").err


def test_a_random_password_is_alone_on_stdout(kraft, users):
    ended = kraft("user", "create", "app", "--random")
    assert (ended.code, ended.out) == (0, users["app"] + "\n")
    assert users["app"] not in ended.err
    before = users["app"]
    ended = kraft("-q", "user", "password", "app", "--random")
    assert ended == (0, users["app"] + "\n", "")
    assert len(users["app"]) >= 32
    assert users["app"] != before


def test_no_password_is_printed_as_json_or_given_as_argument(kraft, users):
    assert kraft("user", "create", "a", "--random", "--format", "json").code == 2
    assert kraft("user", "create", "a", "--random", "--new-password-file", "-", stdin=b"x").code == 2
    assert kraft("user", "create", "a", "a-password").code == 2
    ended = kraft("user", "create", "a", "--new-password-file", "-", "--format", "json", stdin=b"hidden")
    assert (json.loads(ended.out), ended.err) == ({"user_name": "a"}, "")
    assert users == {"a": "hidden"}


def test_without_a_terminal_the_ways_to_give_a_password_are_named(kraft, users):
    ended = kraft("user", "create", "alice")
    assert ended.code == 2
    assert "--new-password-file FILE, - for stdin, or --random" in ended.err
    assert users == {}


def test_users_are_listed_and_deleted(kraft, users):
    users |= {"alice": "1", "bob": "2", "ä:b, c": "3"}
    assert kraft("user", "list").out.split()[:4] == ["USER", "MECHANISMS", "alice", "SCRAM-SHA-256"]
    assert kraft("-q", "user", "list").out == "alice\nbob\nä:b, c\n"
    assert "Deleted user ä:b, c." in kraft("user", "delete", "bob", "ä:b, c").out
    assert kraft("user", "delete", "bob").code == 3
    assert kraft("user", "delete", "bob", "--if-exists").code == 0
    assert users == {"alice": "1"}


def test_the_own_user_is_deleted_only_after_a_question(kraft, cluster, monkeypatch):
    cluster.rules.append(lambda method, _: (204, None) if method == "DELETE" else None)
    monkeypatch.setenv("KRAFT_PASSWORD", "wonderland")
    assert kraft("user", "delete", "bob", "alice", "--user", "alice", "-y").code == 4
    ended = kraft("user", "delete", "bob", "alice", "--user", "alice", "--force")
    assert ended.code == 1
    assert "Delete alice, the user that you are logged in as?" in ended.err
    assert "DELETE" not in dict(cluster.requests)
    assert kraft("user", "delete", "bob", "alice", "--user", "alice", "--force", "-y").code == 0
    assert kraft("user", "delete", "bob", "--user", "alice").code == 0
