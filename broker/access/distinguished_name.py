"""The subject of a certificate as Java writes it (`X500Principal.getName()`, RFC 2253), so that Kafka's ACLs match.

Java's rules differ from those of other libraries: attributes without a name in RFC 2253, such as an e-mail address, are
written as the hexadecimal form of their encoding. Pure; certificates are DER that the TLS library has accepted.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

KEYWORDS: Final = {
    "2.5.4.3": "CN",
    "2.5.4.6": "C",
    "2.5.4.7": "L",
    "2.5.4.8": "ST",
    "2.5.4.9": "STREET",
    "2.5.4.10": "O",
    "2.5.4.11": "OU",
    "0.9.2342.19200300.100.1.1": "UID",
    "0.9.2342.19200300.100.1.25": "DC",
}
ESCAPED: Final = ',=+<>#;"\\'
VERSION_TAG: Final = 0xA0
SUBJECT_FIELD: Final = 4
"""The subject's index among a certificate's fields. Serial number, signature, issuer and validity come before it, and
the optional version is not counted."""
UTF8_STRING = 12
PRINTABLE_STRING = 19
T61_STRING = 20
IA5_STRING = 22
GENERAL_STRING = 27
BMP_STRING = 30
TEXT_TAGS: Final = frozenset({UTF8_STRING, PRINTABLE_STRING, T61_STRING, IA5_STRING, GENERAL_STRING, BMP_STRING})


class _Element(NamedTuple):
    tag: int
    content: bytes
    encoding: bytes


def subject_of(certificate: bytes) -> str:
    """Return the subject of a DER-encoded certificate as text. Raises ValueError if the bytes are not a certificate."""
    (outer,) = _elements(certificate)
    fields = list(_elements(next(_elements(outer.content)).content))
    if fields[0].tag == VERSION_TAG:
        del fields[0]
    return name_text(fields[SUBJECT_FIELD].encoding)


def name_text(name: bytes) -> str:
    """Return a DER-encoded distinguished name as text, with the most specific part first, as in `CN=alice,O=Shop`."""
    (outer,) = _elements(name)
    parts = ["+".join(map(_attribute, _elements(part.content))) for part in _elements(outer.content)]
    return ",".join(reversed(parts))


def _elements(encoded: bytes) -> Iterator[_Element]:
    """Yield the DER elements that follow each other in `encoded`. Each is a tag, a length and the content."""
    at = 0
    while at < len(encoded):
        start = at
        tag = encoded[at]
        size = encoded[at + 1]
        at += 2
        # In DER's long form, the low seven bits say how many of the following bytes hold the length.
        if size & 0x80:
            digits = size & 0x7F
            size = int.from_bytes(encoded[at : at + digits])
            at += digits
        if at + size > len(encoded):
            raise ValueError("a certificate's element is longer than the certificate")
        yield _Element(tag, encoded[at : at + size], encoded[start : at + size])
        at += size


def _attribute(attribute: _Element) -> str:
    kind, value = _elements(attribute.content)
    oid = _oid(kind.content)
    keyword = KEYWORDS.get(oid)
    if keyword is None or value.tag not in TEXT_TAGS:
        return f"{keyword or oid}=#{value.encoding.hex()}"
    return f"{keyword}={_escape(value.content.decode('utf-8', 'replace'))}"


def _oid(encoded: bytes) -> str:
    numbers = []
    number = 0
    for byte in encoded:
        number = number << 7 | byte & 0x7F
        if not byte & 0x80:
            numbers.append(number)
            number = 0
    # DER stores the first two numbers of an OID as one, 40 * first + second, and the first is at most 2.
    first = min(numbers[0] // 40, 2)
    return ".".join(map(str, (first, numbers[0] - 40 * first, *numbers[1:])))


def _escape(text: str) -> str:
    escaped = "".join("\\" + char if char in ESCAPED else char for char in text)
    escaped = escaped.replace("\0", "\\00")
    inner = escaped.strip(" \r")
    start = len(escaped) - len(escaped.lstrip(" \r"))
    leading = escaped[:start]
    trailing = escaped[start + len(inner) :]
    return "".join(f"\\{char}" for char in leading) + inner + "".join(f"\\{char}" for char in trailing)
