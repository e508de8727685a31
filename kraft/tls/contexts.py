"""Makes every TLS context of nodes and commands, so that trust does not depend on the version of Python.

Certificates are checked as Java checks them. Every certificate of a trust store is trusted by itself: a root, an
issuing authority, or the certificate of one peer. No extension is demanded that Java does without, such as `keyUsage`
or the identifiers of keys. `ssl.create_default_context` does otherwise: before Python 3.13 it trusts roots only, and
from then on it demands these extensions.

Refused, although Java 17 accepts them, since the ssl module could admit them only by giving up other checks: RSA keys
below 2048 bits and signatures with SHA-1 (a lower security level admits short elliptic keys too), an expired authority
(the only flag ignores all dates), `anyExtendedKeyUsage` as the only purpose, and certificates of the second authority
of one name if they lack key identifiers.
"""

import ssl
from typing import Final

VERIFY_FLAGS: Final = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
CIPHERS: Final = "@SECLEVEL=2:ECDHE+AESGCM:ECDHE+CHACHA20:ECDHE+AES:!SHA1:!AESCCM"
"""Those of TLS 1.2. Python's own choice differs between distributions."""


def server_context() -> ssl.SSLContext:
    """A context that has no certificate yet, and asks clients for none."""
    return _context(ssl.PROTOCOL_TLS_SERVER)


def client_context() -> ssl.SSLContext:
    """A context that checks the server's certificate and host name, and trusts no authority yet."""
    return _context(ssl.PROTOCOL_TLS_CLIENT)


def public_client_context() -> ssl.SSLContext:
    """A `client_context` that trusts the authorities of the system, or those that SSL_CERT_FILE names."""
    context = client_context()
    context.load_default_certs()
    return context


def _context(protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.verify_flags = VERIFY_FLAGS
    context.set_ciphers(CIPHERS)
    return context
