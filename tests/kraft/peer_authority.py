"""A certificate authority for the links between voters."""

import datetime as dt
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from kraft.quorum_config import PeerTls


class Authority:
    """Signs certificates and writes them where a node finds them."""

    def __init__(self, directory: Path, name: str = "authority") -> None:
        self._directory = directory
        self._name = name
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._certificate = self._sign(name, self._key, alternative_names=[], is_authority=True)
        self._write(f"{name}.pem", self._certificate.public_bytes(serialization.Encoding.PEM))

    def node(self, common_name: str, *, alternative_names: tuple[str, ...] = (), trusts: str = "") -> PeerTls:
        key = ec.generate_private_key(ec.SECP256R1())
        certificate = self._sign(common_name, key, alternative_names=alternative_names, is_authority=False)
        stem = f"{self._name}-{common_name}-{'-'.join(alternative_names)}"
        private = key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        return PeerTls(
            certificate_file=self._write(f"{stem}.pem", certificate.public_bytes(serialization.Encoding.PEM)),
            key_file=self._write(f"{stem}.key", private),
            ca_file=str(self._directory / f"{trusts or self._name}.pem"),
        )

    def _sign(self, common_name, key, *, alternative_names, is_authority) -> x509.Certificate:
        now = dt.datetime.now(dt.UTC)  # not at the import, which is more than an hour earlier in a long run
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])
        issuer = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, self._name)])
        builder = (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(issuer)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - dt.timedelta(hours=1))
            .not_valid_after(now + dt.timedelta(hours=1))
            .add_extension(x509.BasicConstraints(ca=is_authority, path_length=None), critical=True)
        )
        if alternative_names:
            names = x509.SubjectAlternativeName([x509.DNSName(name) for name in alternative_names])
            builder = builder.add_extension(names, critical=False)
        return builder.sign(self._key, hashes.SHA256())

    def _write(self, name: str, content: bytes) -> str:
        path = self._directory / name
        path.write_bytes(content)
        return str(path)
