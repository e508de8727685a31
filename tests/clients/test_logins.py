"""Real clients log in with a password or a token, by each mechanism that they have."""

import json
import time

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from tests.clients.features import MECHANISMS
from tests.clients.records import contents, numbered
from tests.faults.harness.cluster import Cluster

pytestmark = pytest.mark.long
PASSWORD = "a=b c"
KEY = ec.generate_private_key(ec.SECP256R1())


@pytest.fixture(scope="module")
def closed(tmp_path_factory):
    """A node whose clients must log in, with the user alice. Tokens are for the user robot, who has no password."""
    directory = tmp_path_factory.mktemp("logins")
    keys = [jwt.algorithms.ECAlgorithm.to_jwk(KEY.public_key(), as_dict=True) | {"kid": "a"}]
    (directory / "keys.json").write_text(json.dumps({"keys": keys}))
    settings = [
        f"sasl.oauthbearer.jwks.endpoint.url=file:{directory / 'keys.json'}",
        "sasl.oauthbearer.expected.issuer=*",
    ]
    settings += ["listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", "offsets.topic.num.partitions=1"]
    found = Cluster(directory / "cluster", 1, settings)
    try:
        (directory / "password").write_text(PASSWORD)
        (directory / "token").write_text(token())
        found.login = ("--token-file", str(directory / "token"))
        found.kraft("user", "create", "alice", "--new-password-file", str(directory / "password"))
        yield found
    finally:
        found.close()


def token():
    now_s = int(time.time())
    return jwt.encode({"sub": "robot", "iat": now_s, "exp": now_s + 3600}, KEY, "ES256", {"kid": "a"})


@pytest.mark.feature("login {mechanism}")
@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_a_user_logs_in_and_writes_and_reads(clients, closed, name, mechanism):
    user, password = ("robot", token()) if mechanism == "OAUTHBEARER" else ("alice", PASSWORD)
    client = clients.another(name, closed.kafka_servers, {"mechanism": mechanism, "user": user, "password": password})
    topic = f"by-{mechanism.lower()}-{client.name}"
    closed.kraft("topic", "create", topic, "-p", "1")
    sent = numbered(range(100))
    client.call("produce", topic=topic, compression="none", acks="all", idempotent=False, records=sent)
    found = client.call("read", topic=topic, partition=0, offset=0, count=100, isolation="read_committed")
    whole = {"times": client.sets_time, "headers": client.reads_headers}
    assert contents(found, **whole) == contents(sent, **whole)
