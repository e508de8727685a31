"""Loads certificates and keys into TLS contexts; an invalid one is refused with one line that names its setting."""

import binascii
import contextlib
import re
import ssl
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from broker.configuration.config_values import ConfigError
from broker.configuration.listener_tls import Pem
from runtime.tls.contexts import client_context

_BLOCK: Final = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END \1-----", re.DOTALL)
LINE_CHARACTERS: Final = 64
TOO_WEAK: Final = ("EE_KEY_TOO_SMALL", "CA_KEY_TOO_SMALL", "CA_MD_TOO_WEAK")


def load_chain(context: ssl.SSLContext, certificate: Pem, key: Pem, password: str = "") -> None:
    """Load a certificate chain and its private key into the context. Raise ConfigError if either is unusable."""
    # Check the certificate by itself first, because OpenSSL would not say which of the two files is invalid.
    count_certificates(certificate)
    with _file(certificate) as chain_file, _file(key) as key_file:
        try:
            # Without a callback OpenSSL would prompt for the passphrase on the terminal.
            context.load_cert_chain(chain_file, key_file, password=lambda: password)
        except (ssl.SSLError, OSError) as error:
            if isinstance(error, ssl.SSLError) and error.reason in TOO_WEAK:
                advice = "use RSA keys of 2048 bits or more, and signatures with SHA-256"
                raise ConfigError(f"{certificate}: is too weak{openssl_reason(error)}; {advice}") from None
            if isinstance(error, ssl.SSLError) and error.reason == "KEY_VALUES_MISMATCH":
                reason = f"is not the key of {certificate}"
            else:
                how = "with its passphrase" if password else "without a passphrase"
                reason = f"can't be used; expected a private key in PEM {how}{openssl_reason(error)}"
            raise ConfigError(f"{key}: {reason}") from None


def load_authorities(context: ssl.SSLContext, certificates: Pem) -> None:
    """Make the context trust these certificates. Raise ConfigError if none of them can be read."""
    with _file(certificates) as file:
        try:
            context.load_verify_locations(file)
        except ssl.SSLError:
            raise ConfigError(f"{certificates}: holds no certificate that can be read; expected PEM") from None


def read_certificates(certificates: Pem) -> list[bytes]:
    """Return the certificates of the PEM in DER, in their order. Raise ConfigError, OSError or ValueError."""
    with _file(certificates) as file:
        blocks = _BLOCK.findall(file.read_text(encoding="latin-1"))
    return [binascii.a2b_base64(content) for kind, content in blocks if kind.endswith("CERTIFICATE")]


def count_certificates(certificates: Pem) -> int:
    """Return the number of certificates in the PEM. Raise ConfigError if it has none."""
    context = client_context()
    load_authorities(context, certificates)
    return context.cert_store_stats()["x509"]


def openssl_reason(error: OSError) -> str:
    """Return OpenSSL's reason for an error as a suffix for a message, such as " (EE_KEY_TOO_SMALL)", or ""."""
    reason = getattr(error, "reason", None)
    return f" ({reason})" if reason else ""


@contextlib.contextmanager
def _file(pem: Pem) -> Iterator[Path]:
    """Provide the PEM as a file. PEM that is given as text gets a temporary file, which only this user can read."""
    if pem.path is not None:
        try:
            with pem.path.open("rb"):  # OpenSSL does not name the file that it can't open
                pass
        except OSError as error:
            raise ConfigError(f"{pem}: can't be read: {error.strerror}") from None
        yield pem.path
        return
    with tempfile.NamedTemporaryFile("w", suffix=".pem", encoding="utf-8") as file:
        file.write(_lines(pem.text))
        file.flush()
        yield Path(file.name)


def _lines(text: str) -> str:
    """Return PEM text with the line breaks that OpenSSL needs.

    A value from a configuration file is a single line, or has a backslash and an "n" in place of each line break.
    """
    found = []
    for kind, content in _BLOCK.findall(text.replace("\\n", "\n")):
        encoded = "".join(content.split())
        lines = [encoded[at : at + LINE_CHARACTERS] for at in range(0, len(encoded), LINE_CHARACTERS)]
        found += [f"-----BEGIN {kind}-----", *lines, f"-----END {kind}-----", ""]
    return "\n".join(found)
