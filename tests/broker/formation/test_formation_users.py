"""The users of JAAS settings and of `kafka-storage format` are created once, when the cluster is formed."""

import base64
import hashlib
from uuid import UUID

import click
import pytest

from broker.configuration.config import ConfigError, load_config
from broker.configuration.from_kafka.jaas import jaas_users
from broker.configuration.meta_properties import format_directory, new_cluster_id
from broker.formation.formation_users import FORMATION_USERS, create_users, passwords_in, plan_users, with_credentials
from cli.kafka_tools.storage import kafka_storage
from metadata.access.credentials import ScramMechanism
from metadata.access.scram import is_password
from tests.broker.access.refusing_controller import Controller

MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule required"
VARIABLE = "KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG"


def users_of(environ):
    config, warnings = load_config(None, environ, [])
    assert "secret" not in repr((config, warnings))
    return jaas_users(config.jaas, environ)


@pytest.mark.parametrize(
    ("options", "users"),
    [
        ('username="a" password="b" user_a="secret" user_b-c.d = secret2', {"a": "secret", "b-c.d": "secret2"}),
        (r'user_a="x; user_b=\"y\" // z\\"', {"a": 'x; user_b="y" // z\\'}),
        ("user_a='é' /* user_b=\"x\" */ // user_c=y\n", {"a": "é"}),
        ('username="user_a" password="b"', {}),
    ],
)
def test_users_are_read_from_a_setting(options, users):
    assert users_of({VARIABLE: f"{MODULE} {options};"}) == users


def test_only_the_sections_of_the_server_count_in_a_file(tmp_path):
    sections = {"KafkaServer": "a", "KafkaClient": "b", "clients.KafkaServer": "c", "Server": "d"}
    text = "".join(f'{section} {{\n  {MODULE}\n  user_{name}="secret";\n}};\n' for section, name in sections.items())
    (tmp_path / "jaas.conf").write_text(text)
    environ = {"KAFKA_OPTS": f"-Xss1m -Djava.security.auth.login.config={tmp_path}/jaas.conf -Dx=y"}
    assert list(users_of(environ)) == ["a", "c"]


@pytest.mark.parametrize("options", ['user_a="secret', "user_a=", 'user_a="secret" user_a="x"', 'user_a=""'])
def test_a_faulty_setting_is_refused_without_its_password(options):
    with pytest.raises(ConfigError) as refused:
        with_credentials(users_of({VARIABLE: f"{MODULE} {options};"}))
    assert "secret" not in str(refused.value)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("is_forming", "known", "created"), [(True, {"x": {}}, ["a"]), (False, {}, ["a"]), (False, {"x": {}}, [])]
)
async def test_an_interrupted_start_revives_no_user(tmp_path, is_forming, known, created):
    plan_users(tmp_path, with_credentials({"a": "secret"}))
    assert b"secret" not in (tmp_path / FORMATION_USERS).read_bytes()
    controller = Controller()
    await create_users(tmp_path, controller, lambda: known, is_forming=is_forming)
    assert [(one.name, one.exists) for one in controller.requests] == [(name, False) for name in created]
    assert not (tmp_path / FORMATION_USERS).exists()


def format_storage(folder, *credentials):
    (folder / "server.properties").write_text("node.directory=node\n")
    options = [word for credential in credentials for word in ("--add-scram", credential)]
    arguments = ["format", "--standalone", "-t", "id", "-c", str(folder / "server.properties"), *options]
    kafka_storage.main(arguments, standalone_mode=False)


async def test_kafka_storage_plans_users_until_the_directory_is_formatted(tmp_path):
    salted = base64.b64encode(hashlib.pbkdf2_hmac("sha512", b"two", b"salt", 8192)).decode()
    format_storage(
        tmp_path,
        'SCRAM-SHA-256=[name=a,password="o,n=e"]',
        f'SCRAM-SHA-512=[name=a,iterations=8192,salt="c2FsdA==",saltedpassword="{salted}"]',
    )
    controller = Controller()
    await create_users(tmp_path / "node", controller, dict, is_forming=True)
    (request,) = controller.requests
    for mechanism, password in zip(ScramMechanism, ("o,n=e", "two"), strict=True):
        assert is_password(request.credentials[mechanism], mechanism, password)
    format_directory(tmp_path / "node", cluster_id=new_cluster_id(), node_id=1, voter_directories={1: UUID(int=1)})
    format_storage(tmp_path, "SCRAM-SHA-256=[name=b,password=x]")
    assert not (tmp_path / "node" / FORMATION_USERS).exists()


@pytest.mark.parametrize(
    "parts", ["password=secret", "name=a", "name=a,password=x,secret", "name=a,password=secret,iterations=1"]
)
def test_a_faulty_credential_is_refused_without_its_password(tmp_path, parts):
    with pytest.raises(click.UsageError) as refused:
        format_storage(tmp_path, f"SCRAM-SHA-256=[{parts}]")
    assert "secret" not in refused.value.message.replace("password=secret]", "")


def test_a_folder_of_secrets_has_a_password_for_each_file_that_is_not_hidden(tmp_path):
    (tmp_path / "..data").mkdir()
    (tmp_path / "admin").write_bytes(b'a "b\\c" \r\nthe second line')
    assert (passwords_in(str(tmp_path)), passwords_in("")) == ({"admin": 'a "b\\c" '}, {})
    with pytest.raises(ConfigError, match=r"first\.users\.directory=.*missing: can't be read"):
        passwords_in(str(tmp_path / "missing"))
