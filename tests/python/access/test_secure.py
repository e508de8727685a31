"""Both clients on a cluster with TLS, logins, rights and quotas."""

import json
import re
import subprocess
import time

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm

from cli.security.authority import Authority
from kraft_log import Client, Refused, Unavailable
from kraft_log.tasks import Queue
from tests.cli.harness.real_cluster import SecureCluster
from tests.programs import skip_without
from tests.python.harness.both_clients import values

ISSUER_KEY = ec.generate_private_key(ec.SECP256R1())
CLIENTS_AUTHORITY = Authority.create("clients")
PASSWORD = 'a "quoted" \\ pass=word, grüße 🔑'


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    cluster = SecureCluster(tmp_path_factory.mktemp("secure"))
    keys = cluster.folder / "keys.json"
    keys.write_text(json.dumps({"keys": [ECAlgorithm.to_jwk(ISSUER_KEY.public_key(), as_dict=True) | {"kid": "a"}]}))
    logins = ("--set", f"sasl.oauthbearer.jwks.endpoint.url={keys.as_uri()}", "--set", "http.ssl.client.auth=requested")
    logins += ("--set", "sasl.oauthbearer.expected.issuer=*")
    (cluster.folder / "clients.pem").write_bytes(CLIENTS_AUTHORITY.certificate)
    logins += ("--set", f"http.ssl.authorities={cluster.folder / 'clients.pem'}")
    cluster.run("up", "--secure", "--host", "localhost", "--any-port", "-q", *logins)
    yield cluster
    cluster.run("down", "--timeout", "20")


@pytest.fixture
def admin(connect, cluster, monkeypatch):
    monkeypatch.chdir(cluster.folder)
    return connect()


@pytest.fixture
def as_user(connect, admin, cluster, request):
    """Connects as a new user, who may use the topic of the user's name."""
    name = f"user{len(admin.api.list_topics()['data'])}"
    admin.api.create_user({"user_name": name, "password": PASSWORD})
    admin.create_topic(name)
    acl = {
        "resource_name": name,
        "pattern_type": "LITERAL",
        "principal": f"User:{name}",
        "host": "*",
        "permission": "ALLOW",
    }
    rights = [("TOPIC", "WRITE"), ("TOPIC", "READ"), ("GROUP", "READ")]
    admin.api.batch_create_acls({"data": [acl | {"resource_type": kind, "operation": right} for kind, right in rights]})
    address, authority = f"localhost:{cluster.nodes[0]['http_port']}", cluster.folder / "kraft-data/security/ca.pem"
    return name, lambda **more: connect(address, **{"user": name, "password": PASSWORD, "ca_file": authority} | more)


@pytest.mark.ci
def test_a_user_needs_only_the_rights_of_a_kafka_client(as_user):
    name, connect = as_user
    kraft = connect()
    kraft.create_topic(name, exist_ok=True)
    kraft.send(name, "a")
    with kraft.consume(name, group=name) as records, kraft.atomic(commit=records) as batch:
        batch.send(name, next(records).text + "b")
    assert values(kraft.read(name)) == ["a", "ab"]
    with pytest.raises(Refused) as denied:
        kraft.send("other", "x")
    assert denied.value.code == 40301


def test_a_wrong_login_or_authority_fails_at_once_and_shows_no_secret(as_user, connect, cluster):
    name, as_user = as_user
    stranded = connect(f"https://localhost:{cluster.nodes[0]['http_port']}", user=name, password="sesame")
    wrong_token = as_user(user=None, password=None, token=lambda: "sesame")
    for kraft, words in ((as_user(password="sesame"), "password"), (wrong_token, "token"), (stranded, "not trusted")):
        with pytest.raises(Refused, match=f"(?i){words}") as failure:
            kraft.send(name, "x")
        assert "sesame" not in f"{failure.getrepr(style='native')}{vars(failure.value)}{getattr(kraft, '_twin', kraft)}"
    with pytest.raises(Unavailable):
        connect(f"localhost:{cluster.nodes[0]['http_port']}").api.list_topics()


def test_a_token_or_a_certificate_is_a_login_too(as_user, admin, tmp_path):
    name, connect = as_user
    admin.api.delete_user(name, keep_rules=True)
    token = jwt.encode({"sub": name, "iat": time.time(), "exp": time.time() + 600}, ISSUER_KEY, "ES256", {"kid": "a"})
    assert connect(user=None, password=None, token=lambda: token).send(name, "a").offset == 0
    signed = CLIENTS_AUTHORITY.certify_node(7, ["application"])
    (tmp_path / "own.pem").write_bytes(signed.chain + signed.key)
    certified = connect(user=None, password=None, certificate=tmp_path / "own.pem")
    assert certified.api.list_brokers()["data"]
    with pytest.raises(Refused) as anonymous:
        connect(user=None, password=None).api.list_brokers()
    assert anonymous.value.status == 401


@pytest.mark.sampled(1)
def test_each_file_of_client_config_connects(as_user, connect, cluster, tmp_path):
    name, _ = as_user
    (tmp_path / "password").write_text(PASSWORD)
    for language in ("java", "librdkafka", "python"):
        login = ("--user", name, "--with-password", "--password-file", str(tmp_path / "password"))
        cluster.run("client-config", "--for", language, *login, "-o", str(tmp_path / language))
        assert connect(config_file=tmp_path / language).api.list_topics_v2() == [name]


@pytest.mark.long
def test_a_client_above_its_quota_is_slowed_down_and_loses_nothing(as_user, admin):
    name, connect = as_user
    admin.api.update_quotas({"data": [{"entity": {"user": name}, "limits": {"producer_byte_rate": 100_000}}]})
    kraft, began_s = connect(), time.monotonic()
    for number in range(8):
        assert kraft.send(name, bytes(200_000)).offset == number
    assert time.monotonic() - began_s > 1
    assert len(list(admin.read(name))) == 8


@pytest.mark.ci
def test_the_client_in_a_called_function_has_the_login_of_its_command(cluster, monkeypatch):
    monkeypatch.chdir(cluster.folder)
    (cluster.folder / "echo.py").write_text(
        "import kraft_log\n"
        "def echo(job):\n"
        "    try:\n"
        "        kraft_log.Client().send('echoes', job.value)\n"
        "    except kraft_log.KraftError as error:\n"
        "        raise kraft_log.Reject(str(error))\n"
    )
    with Client() as kraft:
        kraft.create_topic("shouts")
        kraft.create_topic("echoes")
        kraft.send("shouts", "hello")
        address = f"localhost:{cluster.nodes[0]['http_port']}"
        cluster.run("work", "shouts", "-g", "walls", "--drain", "-b", address, "--call", "echo:echo")
        assert values(kraft.read("echoes")) == ["hello"]


def test_a_declaration_needs_alter_configs_only_to_change_a_setting(admin, as_user):
    name, connect_as = as_user
    worker = connect_as()
    admin.declare_queue(name, topics=name, rate_limit="1/h")
    worker.declare_queue(name, topics=name, rate_limit="1/h", overwrite=True)
    worker.declare_queue(name, topics=name, rate_limit="9/s")
    for change in ({"rate_limit": "9/s", "overwrite": True}, {"max_deliveries": 2}):
        with pytest.raises(Refused, match="needs ALTER_CONFIGS on group"):
            worker.declare_queue(name, topics=name, **change)
    assert admin.api.get_share_group(name)["settings"]["share.rate.limit"] == "1/h"


@pytest.mark.ci
def test_tasks_need_only_write_to_enqueue_and_only_read_to_run(cluster, monkeypatch):
    monkeypatch.chdir(cluster.folder)
    address, authority = f"localhost:{cluster.nodes[0]['http_port']}", cluster.folder / "kraft-data/security/ca.pem"
    with Client() as admin:
        for user in ("web", "worker"):
            admin.api.create_user({"user_name": user, "password": PASSWORD})
        acl = {"resource_name": "tasks", "pattern_type": "LITERAL", "host": "*", "permission": "ALLOW"}
        for user, kind, right in [("web", "TOPIC", "WRITE"), ("worker", "TOPIC", "READ"), ("worker", "GROUP", "READ")]:
            entry = acl | {"principal": f"User:{user}", "resource_type": kind, "operation": right}
            admin.api.batch_create_acls({"data": [entry]})
        admin.declare_queue("tasks", topics="tasks", max_deliveries=2)

    def queue_of(client, **more):
        queue = Queue("tasks", max_deliveries=2, client=client, **more)
        return queue, queue.task(name="idle")(lambda: None)

    with Client(address, user="web", password=PASSWORD, ca_file=authority) as web:
        queue_of(web)[1].enqueue()
        queue_of(web)[1].using(delay_s=3600).enqueue()
    with Client(address, user="worker", password=PASSWORD, ca_file=authority) as worker:
        assert queue_of(worker)[0].drain().accepted == 1
        with pytest.raises(Refused, match="ALTER_CONFIGS"):
            queue_of(worker, rate_limit="1/s")[0].declare()


def test_a_folder_of_authorities_works_in_the_client_and_the_command(cluster, tmp_path):
    skip_without("openssl")
    (folder := tmp_path / "authorities").mkdir()
    (folder / "ca.pem").write_bytes((cluster.folder / "kraft-data/security/ca.pem").read_bytes())
    subprocess.run(["openssl", "rehash", folder], check=True)
    settings = re.sub("ssl.ca.location=.*", f"ssl.ca.location={folder}", cluster.settings("librdkafka"))
    (file := tmp_path / "client.properties").write_text(settings)
    address = f"localhost:{cluster.nodes[0]['http_port']}"
    with Client(address, config_file=file) as client:
        client.create_topic("by-folder")
    elsewhere = SecureCluster(tmp_path)
    options = ("-b", address, "--command-config", str(file))
    assert b"by-folder" in elsewhere.run("topic", "list", *options)
    assert b"BEGIN CERTIFICATE" in elsewhere.run("client-config", "--for", "java", *options)
