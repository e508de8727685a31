"""A cluster's own certificate authority, which signs one certificate for each node.

A certificate has the name `node-<id>`, by which the nodes recognise each other, and the host names and addresses under
which clients reach the node. `cryptography` is slow to import, so other modules import this one only to sign or to look
at a certificate.
"""

import datetime as dt
import ipaddress
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

AUTHORITY_DAYS: Final = 20 * 365
NODE_DAYS: Final = 825
"""How long a node's certificate is valid. This is the longest time that all clients accept: Apple's reject more."""
RENEWAL_DAYS: Final = 365
"""A certificate is renewed when it has fewer days left than this, so that one `kraft up` a year keeps it valid."""
_CLOCKS_APART: Final = dt.timedelta(days=1)
"""Certificates are backdated by this much, so that a machine whose clock is behind accepts them."""
_NODE_NAME: Final = re.compile(r"node-\d+")


class Certificate(NamedTuple):
    """A node's certificate chain and private key, in PEM. The chain ends with the authority's certificate."""

    chain: bytes
    key: bytes


class Authority:
    """A certificate authority with its private key, which signs the certificates of nodes."""

    def __init__(self, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> None:
        self._certificate = certificate
        self._key = key

    @classmethod
    def create(cls, name: str) -> "Authority":
        """Create an authority with a new key."""
        key = ec.generate_private_key(ec.SECP256R1())
        subject = _name(name)
        certificate = (
            _begin(subject, subject, key.public_key(), days=AUTHORITY_DAYS)
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(_usage(signs_certificates=True), critical=True)
            .sign(key, hashes.SHA256())
        )
        return cls(certificate, key)

    @classmethod
    def read(cls, certificate_file: Path, key_file: Path) -> "Authority":
        """Read the authority's files; raises OSError, or ValueError if they are damaged."""
        certificate = x509.load_pem_x509_certificate(certificate_file.read_bytes())
        key = serialization.load_pem_private_key(key_file.read_bytes(), password=None)
        if not isinstance(key, ec.EllipticCurvePrivateKey) or key.public_key() != certificate.public_key():
            raise ValueError(f"{key_file} is not the key of {certificate_file}")
        return cls(certificate, key)

    @property
    def certificate(self) -> bytes:
        """The authority's own certificate in PEM, which clients and nodes trust."""
        return self._certificate.public_bytes(serialization.Encoding.PEM)

    @property
    def key(self) -> bytes:
        """The private key, in PEM."""
        return _key_text(self._key)

    def certify_node(self, node_id: int, hosts: Sequence[str]) -> Certificate:
        """Sign a certificate for this node, reachable by these names and addresses."""
        key = ec.generate_private_key(ec.SECP256R1())
        uses = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
        signer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        certificate = (
            _begin(_name(f"node-{node_id}"), self._certificate.subject, key.public_key(), days=NODE_DAYS)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_usage(signs_certificates=False), critical=True)
            .add_extension(uses, critical=False)
            .add_extension(signer, critical=False)
            .add_extension(x509.SubjectAlternativeName(_names([f"node-{node_id}", *hosts])), critical=False)
            .sign(self._key, hashes.SHA256())
        )
        return Certificate(certificate.public_bytes(serialization.Encoding.PEM) + self.certificate, _key_text(key))

    def must_renew(self, chain_file: Path, hosts: Sequence[str]) -> bool:
        """Return whether the certificate in `chain_file` must be replaced.

        It must if it expires soon, lacks one of `hosts`, can't be read, or was not signed by this authority.
        """
        try:
            found = x509.load_pem_x509_certificates(chain_file.read_bytes())[0]
            names = found.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
            found.verify_directly_issued_by(self._certificate)
        except Exception:  # noqa: BLE001 - whatever is wrong with it, a new one is right
            return True
        left = found.not_valid_after_utc - dt.datetime.now(dt.UTC)
        return left < dt.timedelta(days=RENEWAL_DAYS) or not set(_names(hosts)) <= set(names)


def hosts_in(chain_file: Path) -> list[str]:
    """The names and addresses in a node's certificate, without `node-<id>`; raises OSError or ValueError."""
    found = x509.load_pem_x509_certificates(chain_file.read_bytes())[0]
    names = found.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    hosts = [str(name.value) for name in names if isinstance(name, x509.DNSName | x509.IPAddress)]
    return [host for host in hosts if not _NODE_NAME.fullmatch(host)]


def _begin(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePublicKey, *, days: int
) -> x509.CertificateBuilder:
    now = dt.datetime.now(dt.UTC)
    return x509.CertificateBuilder(
        issuer_name=issuer,
        subject_name=subject,
        public_key=key,
        serial_number=x509.random_serial_number(),
        not_valid_before=now - _CLOCKS_APART,
        not_valid_after=now + dt.timedelta(days=days) - _CLOCKS_APART,
    ).add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)


def _name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def _names(hosts: Sequence[str]) -> list[x509.GeneralName]:
    found: dict[x509.GeneralName, None] = {}
    for host in hosts:
        try:
            found[x509.IPAddress(ipaddress.ip_address(host))] = None
        except ValueError:
            found[x509.DNSName(host.encode("idna").decode() if not host.isascii() else host)] = None
    return list(found)


def _usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True, key_cert_sign=signs_certificates, crl_sign=signs_certificates, content_commitment=False,
        key_agreement=False, key_encipherment=False, data_encipherment=False, encipher_only=False, decipher_only=False,
    )  # fmt: skip


def _key_text(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
