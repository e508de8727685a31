"""A running node uses renewed files for new connections, and keeps the old ones while the new can't be used."""

import asyncio
import contextlib
import itertools
import shutil

import pytest
import structlog
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from api.process import certificate_renewal
from api.process.certificate_renewal import CertificateRenewal
from api.process.node_tls import _handshake
from kraft.peers.mutual_tls import renewed_contexts
from kraft.quorum_config import PeerTls
from runtime.tls.contexts import client_context, server_context
from runtime.tls.expiry import Lifetime
from tests.api.certificate_kinds import AUTHORITY, NAMES, ROOT, Kind, issue
from tests.api.handshakes import node_tls, refusal
from tests.waiting import until

KEYS = {
    "ECDSA": lambda: ec.generate_private_key(ec.SECP256R1()),
    "RSA": lambda: rsa.generate_private_key(65537, 2048),
    "Ed25519": ed25519.Ed25519PrivateKey.generate,
}


def named(name: str, key=None) -> Kind:
    return Kind([issue(name, ROOT, NAMES, key=key)], [ROOT])


class Links:
    """All contexts of a node, and the other side of each."""

    def __init__(self, folder, kind: Kind) -> None:
        self.files = kind.write(folder)
        self.tls, _ = node_tls(self.files)
        accepting, dialing = renewed_contexts(PeerTls(*map(str, self.files.values())))
        self.listeners = [self.tls.listener, self.tls.kafka["SSL"], accepting]
        self.clients = [self.tls.proxy, self.tls.fetcher, dialing]
        other = named("other").write(folder / "other")
        self.client, self.server = client_context(), server_context()
        self.client.check_hostname, self.server.verify_mode = False, self.client.verify_mode
        for context in (self.client, self.server):
            context.load_cert_chain(other["certificate"], other["key"])
            context.load_verify_locations(other["authorities"])

    def shown(self) -> set[str]:
        """The names in the certificates that the node shows, as a server and as a client."""
        seen = [_handshake(listener, self.client) for listener in self.listeners]
        for client in self.clients:
            connections = []
            self.server.sni_callback = lambda connection, *_, found=connections: found.append(connection)
            assert refusal(self.server, client) is None
            seen.append(connections[0].getpeercert())
        return {certificate["subject"][0][0][1] for certificate in seen}


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("old", "new"), list(itertools.permutations(KEYS, 2)))
def test_every_link_shows_the_renewed_certificate_whatever_the_kind_of_its_key(tmp_path, old, new):
    links = Links(tmp_path, named("old", KEYS[old]()))
    assert links.shown() == {"old"}
    named("new", KEYS[new]()).write(tmp_path)
    assert links.shown() == {"new"}


@pytest.mark.ci
def test_an_authority_that_was_replaced_is_trusted_no_longer(tmp_path):
    kind = named("node")
    links = Links(tmp_path, kind)
    pairs = [(one, links.client) for one in links.listeners] + [(links.server, one) for one in links.clients]
    links.files["authorities"].write_bytes(issue("next", None, AUTHORITY).pem)
    assert all("certificate verify failed" in refusal(*pair) for pair in pairs)
    kind.write(tmp_path)
    assert not any(refusal(*pair) for pair in pairs)


@pytest.mark.ci
async def test_the_log_says_when_files_are_taken_and_once_why_they_are_not(tmp_path, monkeypatch):
    monkeypatch.setattr(certificate_renewal, "CHECK_S", 0.001)
    links, new = Links(tmp_path, named("old")), named("new").write(tmp_path / "new")
    task = asyncio.create_task(CertificateRenewal(links.tls).run())
    with structlog.testing.capture_logs() as log:
        shutil.copyfile(new["certificate"], links.files["certificate"])  # its key is still missing
        await until(lambda: log)
        assert links.shown() == {"old"}
        shutil.copyfile(new["key"], links.files["key"])
        await until(lambda: log[-1]["event"] == "certificate renewed")
    task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await task
    assert links.shown() == {"new"}
    assert [(entry["event"], entry["file"]) for entry in log] == [
        ("certificate not renewed", str(links.files["certificate"])),
        ("certificate renewed", str(links.files["certificate"])),
    ]
    assert "is not the key of" in log[0]["reason"]


@pytest.mark.ci
def test_a_reload_reads_everything_at_once_and_repeats_what_is_wrong(tmp_path):
    links = Links(tmp_path, named("old"))
    renewal, before = CertificateRenewal(links.tls), [one.current for one in links.tls.contexts]
    with structlog.testing.capture_logs() as log:
        renewal.reload()
        assert not any(one.current in before for one in links.tls.contexts)
        links.files["key"].unlink()
        renewal.reload()
        renewal.reload()
        named("new").write(tmp_path)
        renewal.reload()
    assert [entry["event"] for entry in log] == ["certificate not renewed"] * 2 + ["certificate renewed"]


def lifetime(issued) -> Lifetime:
    begins, ends = issued.certificate.not_valid_before_utc, issued.certificate.not_valid_after_utc
    return Lifetime(start_s=int(begins.timestamp()), end_s=int(ends.timestamp()))


def test_the_expiry_is_that_of_the_loaded_certificate_or_of_its_authority(tmp_path):
    root, unrelated = (issue(name, None, AUTHORITY, days=days) for name, days in [("root", 20_000), ("old", -1)])
    first, renewed = (issue("node", root, NAMES, days=days) for days in (5, 30_000))
    files = Kind([first], [unrelated, root]).write(tmp_path)
    tls, _ = node_tls(files)
    links = ("HTTPS listener", "peer link", "listener SSL")
    assert tls.lifetimes == {link: [lifetime(first), lifetime(root)] for link in links}
    files["certificate"].write_bytes(renewed.pem)
    CertificateRenewal(tls).reload()
    assert tls.lifetimes["peer link"][0] == lifetime(first), "without its key, the new certificate is not in use"
    Kind([renewed], [unrelated, root]).write(tmp_path)
    CertificateRenewal(tls).reload()
    assert tls.lifetimes == {link: [lifetime(renewed), lifetime(root)] for link in links}
    alone = issue("node", None, NAMES)
    Kind([alone], [alone]).write(tmp_path)
    CertificateRenewal(tls).reload()
    assert tls.lifetimes["peer link"] == [lifetime(alone)], "a certificate that signs itself is no second one"


def root_with_key_id(days):
    key = KEYS["ECDSA"]()
    key_id = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    return issue("root", None, AUTHORITY, (key_id, False), key=key, days=days)


@pytest.mark.parametrize("days", [(3, 3000), (3000, 3)])
def test_the_expiry_is_that_of_the_authority_whose_key_has_signed(tmp_path, days):
    roots = list(map(root_with_key_id, days))
    for signer in roots:
        key_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.key.public_key())
        own = issue("node", signer, NAMES, (key_id, False))
        tls, _ = node_tls(Kind([own], roots).write(tmp_path))
        assert tls.lifetimes["peer link"] == [lifetime(own), lifetime(signer)]


def test_a_new_authority_of_the_same_name_hides_no_expiry_if_the_certificates_name_no_keys(tmp_path):
    old, new = (issue("root", None, AUTHORITY, days=days) for days in (3, 3000))
    own = issue("node", old, NAMES)
    tls, _ = node_tls(Kind([own], [old, new]).write(tmp_path))
    assert tls.lifetimes["peer link"] == [lifetime(own), lifetime(old)]


def test_an_authority_that_is_renewed_with_its_key_ends_with_its_latest_certificate(tmp_path):
    old = issue("root", None, AUTHORITY, days=3)
    renewed = issue("root", None, AUTHORITY, days=3000, key=old.key)
    own = issue("node", old, NAMES)
    tls, _ = node_tls(Kind([own], [renewed, old]).write(tmp_path))
    assert tls.lifetimes["peer link"] == [lifetime(own), lifetime(renewed)]


def test_s35_the_stated_authorities_follow_the_files_content_and_not_its_order_or_path(tmp_path):
    further = issue("further", None, AUTHORITY)
    own = issue("node", ROOT, NAMES)
    strict, _ = node_tls(Kind([own], [ROOT]).write(tmp_path))
    lax, _ = node_tls(Kind([issue("other", ROOT, NAMES)], [further, ROOT]).write(tmp_path / "other"))
    differing = {name for name, digest in strict.authorities.items() if digest != lax.authorities[name]}
    assert differing >= {f"the certificate authorities of the {link}" for link in ("peer link", "listener SSL")}
    Kind([own], [ROOT, further]).write(tmp_path)
    CertificateRenewal(strict).reload()
    assert strict.authorities == lax.authorities
