"""Chooses the TLS versions and cipher suites of a listener: those that Kraft has and that Kafka's two settings allow.

No value is refused here. A restriction that can't be applied is reported in `TlsChoice.unmet`.
"""

from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

PROTOCOLS: Final = "ssl.enabled.protocols"
SUITES: Final = "ssl.cipher.suites"
_SUITES_1_3: Final = frozenset({"TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"})
_SUITES_1_2: Final = {
    f"TLS_ECDHE_{signature}_WITH_{standard}": f"ECDHE-{signature}-{name}"
    for signature in ("ECDSA", "RSA")
    for standard, name in {
        "AES_128_GCM_SHA256": "AES128-GCM-SHA256",
        "AES_256_GCM_SHA384": "AES256-GCM-SHA384",
        "CHACHA20_POLY1305_SHA256": "CHACHA20-POLY1305",
        "AES_128_CBC_SHA256": "AES128-SHA256",
        "AES_256_CBC_SHA384": "AES256-SHA384",
    }.items()
}
"""Maps the standard names of cipher suites, which Java uses, to OpenSSL's names.

It has the suites of `runtime.tls.contexts.CIPHERS`.
"""


@dataclass(frozen=True, slots=True)
class TlsChoice:
    has_1_2: bool = True
    has_1_3: bool = True
    ciphers: tuple[str, ...] = ()
    """The allowed cipher suites of TLS 1.2, by OpenSSL's names. An empty tuple allows all that Kraft has."""
    unmet: tuple[tuple[str, str], ...] = ()
    """The settings that can't be applied as they are written, as pairs of the key and the reason."""


def choose_tls(protocols: Collection[str], suites: Collection[str]) -> TlsChoice:
    """Return what a listener offers for these values of `ssl.enabled.protocols` and `ssl.cipher.suites`.

    An empty list allows everything. As in Java, a version is off if none of its suites is allowed.
    """
    versions = {name.upper() for name in protocols} & {"TLSV1.2", "TLSV1.3"}
    unmet = []
    if protocols and not versions:
        unmet.append((PROTOCOLS, "a node has only TLSv1.2 and TLSv1.3, and offers both; name one of them"))
    has_1_2, has_1_3 = (not versions or name in versions for name in ("TLSV1.2", "TLSV1.3"))
    ciphers = tuple(_SUITES_1_2[name] for name in suites if name in _SUITES_1_2 and has_1_2)
    newer = _SUITES_1_3.intersection(suites if has_1_3 else ())
    if ciphers or newer:
        has_1_2 = bool(ciphers)
        has_1_3 = bool(newer)
    elif suites:
        unmet.append((SUITES, "a node has none of these for its protocols, and offers its own; name TLS_ECDHE_ suites"))
    if newer and newer != _SUITES_1_3:
        others = ", ".join(sorted(_SUITES_1_3 - newer))
        unmet.append((SUITES, f"Python can't turn off single suites of TLS 1.3; add {others}, or name none of TLS 1.3"))
    return TlsChoice(has_1_2, has_1_3, ciphers, tuple(unmet))
