"""What a mirror says when a source, a login or an option is wrong; other partitions go on, and nothing is deleted."""

import os
import socket
import ssl

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.serialization import pkcs12

from api.kafka.listener import KafkaListener
from broker.access.listener_security import ListenerSecurity, SaslMechanism
from broker.configuration.config_values import Listener
from cli.mirroring import fetcher
from cli.mirroring import source as source_module
from cli.mirroring.source_connection import Address, SourceConnection
from cli.mirroring.source_login import read_source_login
from cli.security.authority import Authority
from cli.terminal.failure import ExitCode, Failure
from metadata.access.acls import Operation, ResourceType
from metadata.access.scram import credentials_of
from metadata.requests import AlterUserRequest
from runtime.tls.contexts import server_context
from tests.api.kafka.harness.rights import CLOSED, allow, set_acls
from tests.cli.backups.raw_batches import write_malformed_between
from tests.cli.backups.sites import records, running_site, truncate
from tests.waiting import until
from wire.connection import ReceiveBuffers
from wire.messages import ApiKey
from wire.messages.list_groups import ListGroupsRequest

TOPIC = ResourceType.TOPIC
JAAS = 'sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="bob" password="{}";'


@pytest.fixture
def closed_port():
    """A port that this test holds, and on which nothing listens."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield held.getsockname()[1]


@pytest.mark.ci
async def test_a_topic_that_exists_here_or_was_created_again_there_is_left_as_it_is(mirror, source, target):
    for name in ("again", "deleted", "existing", "t"):
        await source.create(name)
        await source.fill(3, name)
    await target.create("existing")
    assert (
        "Skipped, since they exist here and are not mirrors of the source's topics: existing." in (await mirror()).err
    )
    copied = await target.read("again")
    for name in ("again", "deleted"):
        await source.http("DELETE", f"/topics/{name}")
    await source.create("again")
    for name in ("again", "t"):
        await source.fill(5, name)
        await source.commit("g", 2, name)
    ended = await mirror(code=1)
    assert "kraft: topic again: the source has deleted and recreated it" in ended.err
    assert "`kraft mirror promote --force`: deleted." in ended.err
    assert (await target.read("again"), await target.read("existing")) == (copied, (0, 0, []))
    assert ((await target.read("deleted"))[1], await target.read()) == (3, await source.read())
    assert list(await target.offsets()) == [("g", "t", 0)]
    await target.http("DELETE", "/topics/again")
    await mirror()
    assert await target.read("again") == await source.read("again")


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("kept", "written", "finding"),
    [
        (2, 0, "ends at offset 2, but was copied up to 5"),
        (4, 0, "ends at offset 4, but was copied up to 5"),
        (4, 3, "has other records than were copied, from offset 4"),
    ],
)
async def test_m1_a_source_that_was_truncated_stops_its_partition(
    mirror, promote, source, target, kept, written, finding
):
    await source.create("t", 2)
    await source.fill(5)
    await mirror()
    copied = await target.read()
    await truncate(source, kept)
    for _ in range(written):
        await source.write(records(b"other"))
    await source.fill(2, partition=1)
    await source.commit("g", 2)
    assert f"kraft: t-0: the source {finding}" in (await mirror(code=1)).err
    assert (await target.read(), await target.read(partition=1)) == (copied, await source.read(partition=1))
    assert await target.offsets() == {}
    assert "nothing was promoted" in (await promote("t", code=1)).err


@pytest.mark.ci
@pytest.mark.parametrize("kept", [2, 5])
async def test_m1_a_truncation_is_noticed_although_compaction_has_removed_the_last_copied_batch(
    mirror, source, target, monkeypatch, kept
):
    monkeypatch.setattr(fetcher, "FETCH_BYTES", 100)
    keys = [b"a", b"b", b"c", b"d", b"e", b"e"]
    await source.create("t", cleanup_policy="compact", min_cleanable_dirty_ratio="0.01")
    for key in keys[:5]:
        await source.write(records(b"first", key=key))
    await mirror()
    copied = await target.read()
    await source.http("PUT", "/broker-configs/log.cleaner.backoff.ms", json={"value": "15"})
    await truncate(source, kept)
    for key in keys[kept:]:
        await source.write(records(b"other", key=key))
    source.replica().log.roll()
    await source.write(records(b"last", key=b"f"))
    await until(lambda: source.replica().log.compaction.clean_end_offset >= len(keys))
    assert [record["offset"] for record in (await source.read())[2]] == [0, 1, 2, 3, 5, 6]
    if kept == 5:
        await mirror()
        assert (await target.read())[2][-2:] == (await source.read())[2][-2:]
    else:
        assert "t-0: the source has other records than were copied, from offset 2" in (await mirror(code=1)).err
        assert await target.read() == copied


@pytest.mark.ci
async def test_a_broker_that_cannot_be_reached_is_named_with_its_address(
    mirror, kraft, source, target, monkeypatch, closed_port
):
    await source.create("t", 2)
    refused = await kraft(target, "mirror", "--from", f"127.0.0.1:{closed_port}", code=5)
    assert f"can't reach the source at 127.0.0.1:{closed_port} (connection refused)" in refused.err
    assert "is it a Kafka listener" in (await kraft(target, "mirror", "--from", source.servers, code=5)).err
    monkeypatch.setattr(source_module, "Address", lambda host, _: Address(host, closed_port))
    # The partitions fail a moment apart, so only the report at the end is sure to have both in one line.
    monkeypatch.setattr("cli.mirroring.troubles.QUIET_S", 600)
    expected = f"can't reach the source's broker 1 at its advertised address 127.0.0.1:{closed_port}"
    lines = [line for line in (await mirror("--timeout", "2", code=1)).err.splitlines() if expected in line]
    assert all(any(subject in line for line in lines) for subject in ("t-0, t-1", "the groups")), "\n".join(lines)


@pytest.mark.ci
async def test_a_missing_right_is_named_on_either_side(kraft, target, tmp_path):
    security = {"CLIENTS": ListenerSecurity(mechanisms=(SaslMechanism.SCRAM_SHA_512, SaslMechanism.PLAIN))}

    async def mirror(mechanism="SCRAM-SHA-512", password="secret", *, code, login=()):
        lines = ["security.protocol=SASL_PLAINTEXT", f"sasl.mechanism={mechanism}", JAAS.format(password)]
        (tmp_path / "from").write_text("\n".join(lines))
        address = f"127.0.0.1:{source.cluster.nodes[0].clients.port}"
        command = "mirror", "--from", address, "--from-config", "from", "--once", "--acls"
        return (await kraft(target, *command, *login, code=code)).err

    async with running_site(tmp_path / "closed", settings=CLOSED, security=security) as source:
        credentials = credentials_of("secret", salt=os.urandom(16))
        await source.node.admin(AlterUserRequest(name="bob", credentials=credentials), timeout_s=30)
        for name in ("all", "hidden", "no-configs", "no-read"):
            await source.create(name)
            await source.fill(2, name)
        acls = [
            allow("bob", Operation.ALL, TOPIC, "all"),
            allow("bob", Operation.READ, TOPIC, "no-configs"),
            *(allow("bob", one, TOPIC, "no-read") for one in (Operation.DESCRIBE, Operation.DESCRIBE_CONFIGS)),
        ]
        await set_acls(source.node, *acls)
        assert "refuses the login of bob" in await mirror(password="wrong", code=6)
        assert "it has SCRAM-SHA-512, PLAIN" in await mirror("SCRAM-SHA-256", code=6)
        for mechanism in ("SCRAM-SHA-512", "PLAIN"):
            said = await mirror(mechanism, code=1)
            assert "kraft: topic no-configs: the source refuses: its user needs DescribeConfigs on the topic" in said
            assert "kraft: no-read-0: the source refuses: its user needs Read on the topic" in said
            assert "kraft: the ACLs: the source refuses: its user needs Describe on the cluster" in said
        assert (target.topic_names, (await target.read("all"))[1]) == (["all", "no-read"], 2)

        await target.http("POST", "/users", json={"user_name": "carol", "password": "a password"})
        await set_acls(
            target.node, *(allow("carol", one, TOPIC, "*") for one in (Operation.WRITE, Operation.ALTER_CONFIGS))
        )
        await target.http("PUT", "/access-control", json={"control": "on", "force": True})
        (tmp_path / "password").write_text("a password")
        said = await mirror(code=1, login=("--user", "carol", "--password-file", "password"))
        assert "kraft: all-0: User:carol needs ALTER on topic" in said


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ((), "Name the source"),
        (("--from", "a:1:2"), "expected host:port"),
        (("--from", "http://127.0.0.1:1"), "expected host:port"),
        (("--from", "user:password@127.0.0.1:1"), "expected host:port"),
        (("--from", "127.0.0.1:1", "--topics", "("), "not a regular expression"),
        (("--from", "127.0.0.1:1", "--from-config", "missing"), "missing"),
        (("--from", "127.0.0.1:1", "promote", "t"), "come after it"),
        (("--from", "127.0.0.1:1", "--schemas", "http://user:password@127.0.0.1:1"), "a login goes into --from-config"),
        (("promote", "t"), "either --from"),
        (("promote", "--from", "127.0.0.1:1", "--force", "t"), "can't be combined with --from"),
    ],
)
async def test_wrong_options_are_refused_before_any_connection(kraft, arguments, message):
    assert message in (await kraft(None, "mirror", *arguments, code=2)).err


def write_stores(folder, authority):
    """Each way to name an authority and a client's certificate, by the name of the way."""
    own = authority.certify_node(9, [])
    key, chain = serialization.load_pem_private_key(own.key, None), x509.load_pem_x509_certificates(own.chain)
    secret = serialization.BestAvailableEncryption(b"secret")
    encrypted = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, secret)
    files = {
        "ca.pem": authority.certificate,
        "own.pem": encrypted + own.chain,
        "own.key": own.key,
        "own.crt": own.chain,
        "ca.jks": pkcs12.serialize_key_and_certificates(None, None, None, chain[1:], secret),
        "own.p12": pkcs12.serialize_key_and_certificates(b"own", key, chain[0], chain[1:], secret),
        "old.jks": b"\xfe\xed\xfe\xed\0\0\0\2",
    }
    for name, content in files.items():
        (folder / name).write_bytes(content)

    def inline(pem):
        return " \\\n  ".join(pem.decode().splitlines())

    return {
        "PEM": "ssl.truststore.location=ca.pem\nssl.keystore.location=own.pem\nssl.key.password=secret",
        "PKCS12": "ssl.truststore.location=ca.jks\nssl.truststore.password=secret\n"
        "ssl.keystore.location=own.p12\nssl.keystore.password=secret",
        "inline": f"ssl.truststore.certificates={inline(authority.certificate)}\nssl.keystore.key={inline(own.key)}\n"
        f"ssl.keystore.certificate.chain={inline(own.chain)}",
        "librdkafka": "ssl.ca.location=ca.pem\nssl.key.location=own.key\nssl.certificate.location=own.crt",
    }


@pytest.mark.ci
async def test_tls_takes_pem_and_pkcs12_and_says_how_to_convert_jks(source, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    authority = Authority.create("the source's")
    ways, served = write_stores(tmp_path, authority), authority.certify_node(1, ["localhost"])
    (tmp_path / "served.pem").write_bytes(served.chain + served.key)
    tls = server_context()
    tls.load_cert_chain("served.pem")
    tls.load_verify_locations("ca.pem")
    tls.verify_mode = ssl.CERT_REQUIRED
    listener = KafkaListener(source.cluster.context, Listener("CLIENTS", "127.0.0.1", 0), is_replication=False, tls=tls)

    async def ask(settings):
        (tmp_path / "from").write_text(f"security.protocol=SSL\n{settings}\n")
        login = read_source_login(tmp_path / "from")
        connection = SourceConnection(Address("127.0.0.1", listener.port), login, ReceiveBuffers(0))
        try:
            return await connection.ask(ApiKey.LIST_GROUPS, ListGroupsRequest())
        finally:
            connection.close()

    any_name = "\nssl.endpoint.identification.algorithm="
    await listener.start()
    try:
        for settings in ways.values():
            assert (await ask(settings + any_name)).error_code == 0
        for settings, message, code in [
            (ways["PEM"], "is not trusted: IP address mismatch", ExitCode.FAILURE),
            (any_name, "is not trusted: .* see ssl.truststore.location", ExitCode.FAILURE),
            ("ssl.truststore.location=ca.pem" + any_name, "does not respond", ExitCode.UNAVAILABLE),
            ("ssl.truststore.location=old.jks", "-srckeystore old.jks -destkeystore old.p12", ExitCode.USAGE),
            ("ssl.truststore.location=ca.jks", "ssl.truststore.password is wrong", ExitCode.USAGE),
            ("ssl.truststore.location=own.key", "it has no certificate", ExitCode.USAGE),
            ("ssl.keystore.location=own.pem", "ssl.key.password is wrong", ExitCode.USAGE),
            ("ssl.keystore.location=own.key", "a private key with its certificate", ExitCode.USAGE),
            ("ssl.keystore.location=missing", "No such file", ExitCode.USAGE),
        ]:
            with pytest.raises(Failure, match=message) as raised:
                await ask(settings)
            assert code is raised.value.exit_code
    finally:
        await listener.stop()


@pytest.mark.ci
async def test_m1_malformed_batches_are_named_and_left_out_and_the_next_run_goes_on_behind_them(mirror, source, target):
    await write_malformed_between(source)
    assert "t-0: offsets 4 to 5 are left out, since they are malformed" in (await mirror()).err
    await source.fill(1)
    await mirror()
    assert [record["offset"] for record in (await target.read())[2]] == [0, 3, 6]
