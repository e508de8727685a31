"""Mutual TLS between nodes, with certificates bound to node ids.

A certificate is valid for node 3 if its subject alternative names contain the DNS name `node-3`, or, without
alternative names, if its common name is `node-3`. Host names are not checked, so a node can move to another address.

Refused: TLS below 1.3, and a peer whose certificate is missing, of another authority or for another node.
"""

import ipaddress
import re
import ssl
from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from kraft.quorum_config import PeerTls
from runtime.tls.contexts import client_context, server_context
from runtime.tls.renewed_context import RenewedContext

_NODE_NAME: Final = re.compile(r"node-\d+")


def accepting_context(tls: PeerTls) -> ssl.SSLContext:
    """The context for accepted connections; raises OSError for a missing or invalid file."""
    return _mutual(server_context(), tls)


def dialing_context(tls: PeerTls) -> ssl.SSLContext:
    """The context for dialed connections; raises OSError for a missing or invalid file."""
    return _mutual(client_context(), tls)


def renewed_contexts(tls: PeerTls) -> tuple[RenewedContext, RenewedContext]:
    """Return the accepting and the dialing context. Both are built again when their files change."""
    files = tls.certificate_file, tls.key_file, tls.ca_file
    return (
        RenewedContext("peer listener", partial(accepting_context, tls), files),
        RenewedContext("peer link to other nodes", partial(dialing_context, tls), files),
    )


def is_certificate_of(certificate: Mapping[str, Any] | None, node_id: int) -> bool:
    """Whether a verified certificate, from `ssl.getpeercert`, is valid for this node."""
    return certificate is not None and f"node-{node_id}" in names_of(certificate)


def is_certificate_at(certificate: Mapping[str, Any] | None, node_id: int, host: str) -> bool:
    """Whether a verified certificate is valid for the node `node_id` that was reached at `host`.

    A certificate that names any node, such as `node-3`, must name this node. Any other certificate must name the host,
    because the certificates of a Kafka cluster name hosts only.
    """
    if certificate is None or any(_NODE_NAME.fullmatch(name) for name in names_of(certificate)):
        return is_certificate_of(certificate, node_id)
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        name = host.lower()
        _, _, domain = name.partition(".")
        return any(
            certified.lower() in (name, f"*.{domain}" if domain else name) for certified in names_of(certificate)
        )
    found = [value for kind, value in certificate.get("subjectAltName", ()) if kind == "IP Address"]
    return address in map(ipaddress.ip_address, found)


def names_of(certificate: Mapping[str, Any]) -> list[str]:
    """Return the certificate's DNS alternative names, or its common name if it has no alternative names at all.

    The rule is that of RFC 6125, 6.4.4.
    """
    alternative_names = [value for kind, value in certificate.get("subjectAltName", ()) if kind == "DNS"]
    if certificate.get("subjectAltName"):
        return alternative_names
    return [value for part in certificate.get("subject", ()) for key, value in part if key == "commonName"]


def _mutual(context: ssl.SSLContext, tls: PeerTls) -> ssl.SSLContext:
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_cert_chain(tls.certificate_file, tls.key_file, password=lambda: "")  # never ask on the terminal
    context.load_verify_locations(tls.ca_file)
    return context
