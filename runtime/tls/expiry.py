"""Finds the time at which a certificate stops being accepted: when it expires, or an authority that has signed it.

The ssl module shows no dates of a context's own certificate, and a library for X.509 would cost every node megabytes.
So this module reads the three fields that it needs (RFC 5280, section 4.1). It checks nothing, and is meant only for
certificates that OpenSSL has loaded already.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Final, NamedTuple

_VERSION_TAG: Final = 0xA0
_TWO_DIGIT_YEAR_TAG: Final = 0x17
_LONG_LENGTH: Final = 0x80


class _Certificate(NamedTuple):
    end_s: int
    issuer: bytes
    subject: bytes


def chain_end_s(chain: Sequence[bytes], authorities: Sequence[bytes]) -> int:
    """Return the earliest end on the path from the chain's first certificate to its root, in seconds since 1970.

    Certificates are in DER. Those that are not on the path do not count, because trust stores often have expired
    authorities of others. Of several authorities with one name, the one that ends last counts. Raises ValueError.
    """
    current, *others = map(_read, (*chain, *authorities))
    issuers = {certificate.subject: certificate for certificate in sorted(others)}
    end_s = current.end_s
    while current.issuer in issuers:
        current = issuers.pop(current.issuer)
        end_s = min(end_s, current.end_s)
    return end_s


def _read(der: bytes) -> _Certificate:
    (_, certificate), *_ = _elements(der)
    (_, signed_part), *_ = _elements(certificate)
    fields = (content for tag, content in _elements(signed_part) if tag != _VERSION_TAG)
    _serial, _algorithm, issuer, validity, subject, *_ = fields
    _, (tag, end) = _elements(validity)
    if tag == _TWO_DIGIT_YEAR_TAG:
        end = (b"19" if end >= b"50" else b"20") + end
    moment = datetime.fromisoformat(f"{end[:8].decode()}T{end[8:].decode()}")
    return _Certificate(int(moment.timestamp()), issuer, subject)


def _elements(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the tag and the content of each of the DER elements that follow one another in `data`."""
    while data:
        (tag, length), start = data[:2], 2
        if length >= _LONG_LENGTH:
            start += length - _LONG_LENGTH
            length = int.from_bytes(data[2:start])
        yield tag, data[start : start + length]
        data = data[start + length :]
