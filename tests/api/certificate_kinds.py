"""Certificates as the usual tools and recipes make them, with and without the extensions that RFC 5280 wishes for."""

import datetime as dt
import ipaddress
from pathlib import Path
from typing import Any, NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

AUTHORITY = (x509.BasicConstraints(ca=True, path_length=None), True)
NAMES = (
    x509.SubjectAlternativeName([x509.DNSName("node-1"), x509.IPAddress(ipaddress.ip_address("127.0.0.1"))]),
    False,
)


class Issued(NamedTuple):
    certificate: x509.Certificate
    key: Any

    @property
    def pem(self) -> bytes:
        return self.certificate.public_bytes(serialization.Encoding.PEM)


class Kind(NamedTuple):
    """What one side shows, its own certificate first, and what the other side trusts."""

    chain: list[Issued]
    trusted: list[Issued]

    def write(self, folder: Path) -> dict[str, Path]:
        """The files by the last word of their settings."""
        folder.mkdir(exist_ok=True)
        files = {name: folder / f"{name}.pem" for name in ("certificate", "key", "authorities")}
        key = self.chain[0].key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        files["certificate"].write_bytes(b"".join(one.pem for one in self.chain))
        files["key"].write_bytes(key)
        files["authorities"].write_bytes(b"".join(one.pem for one in self.trusted))
        return files


def issue(name: str, by: Issued | None, *extensions: tuple[Any, bool], key: Any = None, days: int = 1) -> Issued:
    """`by` None: it signs itself. Each extension comes with whether it is critical."""
    key, now = key or ec.generate_private_key(ec.SECP256R1()), dt.datetime.now(dt.UTC)
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    builder = x509.CertificateBuilder(
        issuer_name=subject if by is None else by.certificate.subject,
        subject_name=subject,
        public_key=key.public_key(),
        serial_number=x509.random_serial_number(),
        not_valid_before=now - dt.timedelta(days=2),
        not_valid_after=now + dt.timedelta(days=days),
    )
    for extension, is_critical in extensions:
        builder = builder.add_extension(extension, critical=is_critical)
    signer = key if by is None else by.key
    return Issued(builder.sign(signer, None if isinstance(signer, ed25519.Ed25519PrivateKey) else hashes.SHA256()), key)


ROOT = issue("root", None, AUTHORITY)
ISSUING = issue("issuing", ROOT, AUTHORITY)
_LEAF = issue("node-1", ISSUING, NAMES)
_LAX_ROOT = issue("lax", None, (AUTHORITY[0], False))
_ALONE = issue("node-1", None, NAMES)
_SIBLING = issue("sibling", ROOT, AUTHORITY)
_EXPIRED_ROOT = issue("expired", None, AUTHORITY, days=-1)
_NAMESAKE = issue("root", None, AUTHORITY)
_ANY_USE = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE])
_BOTH_USES = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])

ACCEPTED = {
    "a root without key usage and key identifiers": Kind([issue("node-1", ROOT, NAMES)], [ROOT]),
    "a root whose constraints are not critical": Kind([issue("node-1", _LAX_ROOT, NAMES)], [_LAX_ROOT]),
    "the root of a chain": Kind([_LEAF, ISSUING], [ROOT]),
    "the issuing authority alone": Kind([_LEAF], [ISSUING]),
    "the issuing authority of a whole chain": Kind([_LEAF, ISSUING, ROOT], [ISSUING]),
    "the certificate itself": Kind([_LEAF], [_LEAF]),
    "a certificate that signs itself": Kind([_ALONE], [_ALONE]),
    "a certificate for both uses": Kind([issue("node-1", ROOT, NAMES, (_BOTH_USES, False))], [ROOT]),
    "an Ed25519 key": Kind([issue("node-1", ROOT, NAMES, key=ed25519.Ed25519PrivateKey.generate())], [ROOT]),
}
"""Java 17 accepts each of these, as a server's and as a client's."""
REFUSED = {
    "another root": (Kind([_LEAF, ISSUING], [_LAX_ROOT]), "unable to get local issuer certificate"),
    "another authority of the root": (Kind([_LEAF, ISSUING, ROOT], [_SIBLING]), "signed certificate in certificate"),
    "a trusted client as authority": (Kind([issue("admin", _LEAF, NAMES)], [_LEAF]), "invalid CA certificate"),
    "another of the same name": (Kind([issue("node-1", None, NAMES)], [_ALONE]), "signed certificate"),
    "an expired one": (Kind([issue("node-1", ROOT, NAMES, days=-1)], [ROOT]), "certificate has expired"),
}
"""Java 17 refuses each of these; with a part of OpenSSL's reason."""
OF_JAVA_ONLY = {
    "an expired root": (Kind([issue("node-1", _EXPIRED_ROOT, NAMES)], [_EXPIRED_ROOT]), "certificate has expired"),
    "any use": (Kind([issue("node-1", ROOT, NAMES, (_ANY_USE, False))], [ROOT]), "certificate purpose"),
    "the second root of a name": (Kind([issue("node-1", ROOT, NAMES)], [_NAMESAKE, ROOT]), "signature failure"),
}
"""Java 17 accepts each of these; docs/operate/security.md names them as limits."""
