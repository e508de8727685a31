"""The authority of `kraft up --secure`: what its certificates say, and when a node needs a new one."""

import datetime as dt
import stat

import pytest
from cryptography import x509

from cli.security import authority as module
from cli.security.authority import Authority
from cli.security.machine_addresses import LOOPBACK_HOSTS, is_host, machine_hosts
from runtime.system.durable_files import PRIVATE, write_file

HOSTS = ("localhost", "127.0.0.1", "10.0.0.5", "kafka1.example.com")


@pytest.fixture(scope="module")
def authority():
    return Authority.create("Kraft cluster x")


def test_a_certificate_has_the_nodes_name_and_its_hosts(authority):
    found = x509.load_pem_x509_certificates(authority.certify_node(3, HOSTS).chain)
    names = found[0].extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["node-3", "localhost", "kafka1.example.com"]
    assert [str(address) for address in names.get_values_for_type(x509.IPAddress)] == ["127.0.0.1", "10.0.0.5"]
    found[0].verify_directly_issued_by(found[1])


def test_a_certificate_is_renewed_for_a_new_host_before_its_end_and_if_it_is_damaged(authority, tmp_path, monkeypatch):
    file = tmp_path / "certificate.pem"
    assert authority.must_renew(file, HOSTS)
    file.write_bytes(authority.certify_node(1, HOSTS).chain)
    assert not authority.must_renew(file, HOSTS)
    assert not authority.must_renew(file, HOSTS[:2])
    assert authority.must_renew(file, [*HOSTS, "10.0.0.6"])
    assert Authority.create("another").must_renew(file, HOSTS)
    monkeypatch.setattr(module, "RENEWAL_DAYS", module.NODE_DAYS)
    assert authority.must_renew(file, HOSTS)
    monkeypatch.undo()
    file.write_text("nonsense")
    assert authority.must_renew(file, HOSTS)


def test_a_certificate_is_valid_on_a_machine_whose_clock_is_behind(authority):
    (found, _) = x509.load_pem_x509_certificates(authority.certify_node(1, HOSTS).chain)
    assert found.not_valid_before_utc < dt.datetime.now(dt.UTC) - dt.timedelta(hours=12)


def test_an_authority_is_read_again(authority, tmp_path):
    certificate, key = tmp_path / "ca.pem", tmp_path / "ca.key"
    write_file(certificate, authority.certificate)
    write_file(key, authority.key, mode=PRIVATE)
    assert stat.S_IMODE(key.stat().st_mode) == 0o600
    signed = Authority.read(certificate, key).certify_node(1, HOSTS).chain
    (tmp_path / "signed.pem").write_bytes(signed)
    assert not authority.must_renew(tmp_path / "signed.pem", HOSTS)
    key.write_bytes(Authority.create("another").key)
    with pytest.raises(ValueError, match="is not the key of"):
        Authority.read(certificate, key)


def test_this_machine_has_at_least_its_loopback_names():
    assert {*LOOPBACK_HOSTS} <= {*machine_hosts()}
    assert [is_host(text) for text in ("10.0.0.5", "fd00::2", "kafka1", "kafka1.example.com")] == [True] * 4
    assert [is_host(text) for text in ("", "10.0.0.5:9092", "https://kafka1", "a b")] == [False] * 4
