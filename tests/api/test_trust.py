"""Whom a node and the command line trust: the same on every link and with every Python, and a refusal is logged."""

import asyncio
import re
import shutil
import ssl
import subprocess
from pathlib import Path

import pytest
import structlog
from cryptography.hazmat.primitives.asymmetric import rsa

from api.process.node_tls import _handshake, read_node_tls
from broker.configuration.config import ConfigError, load_config
from cli.client.http_client import trusting_context
from cli.local import readiness
from kraft.peers.mutual_tls import renewed_contexts
from kraft.quorum_config import PeerTls
from runtime.tls import refused_handshakes
from runtime.tls.contexts import client_context, server_context
from tests.api.certificate_kinds import ACCEPTED, NAMES, OF_JAVA_ONLY, REFUSED, ROOT, Kind, issue
from tests.api.handshakes import node_tls, refusal

PROJECT = Path(__file__).resolve().parents[2]


def refusals(files: dict[str, Path], monkeypatch) -> dict[str, str | None]:
    """What each of our contexts says to a peer that shows these files and checks nothing; None: accepted."""
    tls, _ = node_tls(files)
    accepting, dialing = renewed_contexts(PeerTls(*map(str, files.values())))
    client, server = client_context(), server_context()
    client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
    for context in (client, server):
        context.load_cert_chain(files["certificate"], files["key"])
    monkeypatch.setenv("SSL_CERT_FILE", str(files["authorities"]))
    listeners = {"https": tls.listener, "kafka": tls.kafka["SSL"], "peer": accepting}
    clients = {
        "proxy": tls.proxy,
        "fetcher": tls.fetcher,
        "dialer": dialing,
        "command": trusting_context(files["authorities"], None),
        "command with text": trusting_context(None, files["authorities"].read_text()),
        "SSL_CERT_FILE": trusting_context(None, None),
        "kraft up": readiness._context(files["authorities"]),
    }
    pairs = {name: (one, client) for name, one in listeners.items()} | {n: (server, one) for n, one in clients.items()}
    return {name: refusal(*pair) for name, pair in pairs.items()}


@pytest.mark.sampled(2)
@pytest.mark.parametrize("kind", ACCEPTED)
def test_what_java_accepts_is_accepted_on_every_link(tmp_path, monkeypatch, kind):
    files = ACCEPTED[kind].write(tmp_path)
    assert {link: reason for link, reason in refusals(files, monkeypatch).items() if reason} == {}
    assert node_tls(files)[1] == []


@pytest.mark.sampled(2)
@pytest.mark.parametrize("kind", REFUSED | OF_JAVA_ONLY)
def test_what_java_refuses_and_the_stated_limits_are_refused_on_every_link(tmp_path, monkeypatch, kind):
    refused, reason = (REFUSED | OF_JAVA_ONLY)[kind]
    found = refusals(refused.write(tmp_path), monkeypatch)
    assert {link: said for link, said in found.items() if reason not in (said or "")} == {}


@pytest.mark.ci
@pytest.mark.skipif(not shutil.which("openssl"), reason="the manual's recipe needs openssl")
def test_the_manuals_recipe_serves_every_link_and_strict_clients(tmp_path, monkeypatch):
    recipe = re.search(r"```sh\n(openssl req .*?)```", (PROJECT / "docs/operate/security.md").read_text(), re.DOTALL)
    subprocess.run(["sh", "-ec", recipe[1]], cwd=tmp_path, check=True, capture_output=True)
    names = {"certificate": "node-1.chain.pem", "key": "node-1.key", "authorities": "ca.pem"}
    files = {name: tmp_path / file for name, file in names.items()}
    assert set(refusals(files, monkeypatch).values()) == {None}
    strict = ssl.create_default_context(cafile=files["authorities"])
    strict.verify_flags |= ssl.VERIFY_X509_STRICT  # as Python's clients from 3.13 on
    strict.check_hostname = False
    assert _handshake(node_tls(files, "http.ssl.client.auth=none")[0].listener, strict)


@pytest.mark.ci
def test_a_lone_certificate_without_authorities_gives_a_warning(tmp_path):
    """The node trusts its own chain, but other brokers have other certificates."""

    def warnings(kind: str) -> list[str]:
        files = ACCEPTED[kind].write(tmp_path)
        keys = [f"kafka.ssl.{name}={files[name]}" for name in ("certificate", "key")]
        config, found = load_config(None, {}, [*keys, "listeners=SASL_SSL://127.0.0.1:0"])
        read_node_tls(config, found)
        return found

    assert warnings("the root of a chain") == warnings("a certificate that signs itself") == []
    assert "a node with the same authorities rejects it" in warnings("the issuing authority alone")[0]


def test_a_weak_key_is_refused_as_such(tmp_path):
    weak = Kind([issue("node-1", ROOT, NAMES, key=rsa.generate_private_key(65537, 1024))], [ROOT])
    with pytest.raises(ConfigError, match=r"certificate.pem: is too weak \(EE_KEY_TOO_SMALL\)"):
        node_tls(weak.write(tmp_path))


@pytest.mark.ci
def test_only_one_module_makes_contexts():
    makes = re.compile(r"\b(create_default_context|_create_\w+_context|SSLContext)\(")
    folders = ("api", "broker", "cli", "kraft", "kraft_bundle", "runtime")
    files = [file for folder in folders for file in (PROJECT / folder).rglob("*.py")]
    assert [file for file in files if makes.search(file.read_text())] == [PROJECT / "runtime/tls/contexts.py"]


@pytest.mark.ci
async def test_a_refused_client_gets_an_alert_and_the_log_has_each_reason_once_a_minute(tmp_path, monkeypatch):
    files = Kind([issue("node-1", ROOT, NAMES)], [ROOT]).write(tmp_path)
    expired = REFUSED["an expired one"][0].write(tmp_path / "client")
    without, late = (trusting_context(files["authorities"], None) for _ in range(2))
    late.load_cert_chain(expired["certificate"], expired["key"])

    async def alert(context: ssl.SSLContext) -> str:
        reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname(), ssl=context)
        with pytest.raises(ssl.SSLError) as caught:
            await reader.read()
        writer.close()
        return caught.value.reason

    listener = node_tls(files)[0].kafka["SSL"]
    async with await asyncio.get_running_loop().create_server(asyncio.Protocol, "127.0.0.1", 0, ssl=listener) as server:
        with structlog.testing.capture_logs() as log:
            assert [await alert(late) for _ in range(5)] == ["SSLV3_ALERT_CERTIFICATE_EXPIRED"] * 5
            assert await alert(without) == "TLSV13_ALERT_CERTIFICATE_REQUIRED"
            monkeypatch.setattr(refused_handshakes, "REPEATED_AFTER_S", 0.0)
            await alert(late)
    assert [(entry["event"], entry["link"], entry["reason"], entry["repeated"]) for entry in log] == [
        ("certificate refused", "listener SSL", "certificate has expired", 0),
        ("TLS handshake refused", "listener SSL", "peer did not return a certificate", 0),
        ("certificate refused", "listener SSL", "certificate has expired", 4),
    ]
