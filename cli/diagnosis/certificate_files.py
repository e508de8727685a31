"""Checks that a node's certificates are valid, do not expire soon, and have the names by which others reach it."""

import datetime as dt
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import serialization

from broker.configuration.node_config import NodeConfig
from cli.diagnosis.finding import RENEWAL, Finding

DAYS_MIN: Final = 30


def certificate_findings(config: NodeConfig) -> Iterator[Finding]:
    """Yield the problems of the node's certificates. A certificate that several listeners share is examined once."""
    wanted: dict[tuple[Path, Path], set[str]] = {}
    if config.peer_tls is not None:
        wanted.setdefault((config.peer_tls.certificate, config.peer_tls.key), set()).add(f"node-{config.node_id}")
    if config.http_tls is not None:
        files = config.http_tls.certificate, config.http_tls.key
        wanted.setdefault(files, set()).add(config.advertised_http.host)
    for listener in config.advertised_kafka:
        tls = config.kafka_tls.get(listener.name)
        if tls is not None and tls.certificate.path is not None and tls.key.path is not None:
            wanted.setdefault((tls.certificate.path, tls.key.path), set()).add(listener.host)
    for (certificate, key), names in wanted.items():
        yield from _examine(certificate, key, sorted(names), config.node_id)


def _examine(file: Path, key_file: Path, names: Sequence[str], node_id: int) -> Iterator[Finding]:
    try:
        found = x509.load_pem_x509_certificates(file.read_bytes())[0]
        key = serialization.load_pem_private_key(key_file.read_bytes(), password=None)
    except OSError as error:
        yield Finding("certificates", f"{error.filename} can't be read ({error.strerror})", RENEWAL, node_id)
        return
    except TypeError:  # the key has a passphrase, which the node itself checks
        key = None
    except ValueError as error:
        yield Finding("certificates", f"{file} or its key is damaged ({error})", RENEWAL, node_id)
        return
    if key is not None and key.public_key() != found.public_key():
        yield Finding("certificates", f"{key_file} is not the key of {file}", "copy both again", node_id)
    if (text := lifetime_text(found.not_valid_before_utc, found.not_valid_after_utc)) is not None:
        yield Finding("certificates", f"{file} {text}", RENEWAL, node_id)
    if missing := [name for name in names if not _has_name(found, name)]:
        yield Finding(
            "certificates",
            f"{file} lacks the name {missing[0]}, by which others know this node",
            "create a new certificate with all names: kraft init --nodes NAME=OTHER-NAME, or --host for a secure local "
            "cluster",
            node_id,
        )


def lifetime_text(begins: dt.datetime, ends: dt.datetime) -> str | None:
    """Describe the problem if a certificate with these dates is not yet valid, has expired or expires soon.

    Return None if there is no problem.
    """
    now = dt.datetime.now(dt.UTC)
    if now < begins:
        return f"is valid only from {begins:%Y-%m-%d} on; is the clock right?"
    if now > ends:
        return f"expired on {ends:%Y-%m-%d}"
    return f"expires on {ends:%Y-%m-%d}" if ends - now < dt.timedelta(days=DAYS_MIN) else None


def _has_name(certificate: x509.Certificate, name: str) -> bool:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return name in [str(part.value) for part in certificate.subject]
    known = {
        str(alternative_name.value).lower()
        for alternative_name in names
        if isinstance(alternative_name, x509.DNSName | x509.IPAddress)
    }
    _, _, domain = name.lower().partition(".")
    return name.lower() in known or (bool(domain) and f"*.{domain}" in known)
