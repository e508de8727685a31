"""Read and check the certificates of a node before anything starts, and build its TLS contexts.

The contexts of the peer link are built in kraft/peers/mutual_tls.py, but their files are checked here too. For that
check the node does a handshake with itself, under the rules that the other nodes will apply.

The module refuses an unreadable or invalid file, a key whose passphrase is missing, a key of another certificate, and a
peer certificate without this node's name. Each refusal is one line that names the setting.
"""

import ssl
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final, NamedTuple

from api.process.pem_files import count_certificates, load_authorities, load_chain, openssl_reason, read_certificates
from broker.configuration.config_values import ConfigError
from broker.configuration.listener_tls import ClientAuth, ListenerTls, Pem
from broker.configuration.node_config import NodeConfig, PeerTlsFiles, TlsFiles
from broker.configuration.stated_access import digest
from broker.configuration.tls_choice import SUITES, TlsChoice
from kraft.peers.mutual_tls import accepting_context, dialing_context, is_certificate_at, is_certificate_of, names_of
from kraft.quorum_config import PeerTls
from runtime.tls.contexts import client_context, server_context
from runtime.tls.expiry import Lifetime, chain_lifetimes
from runtime.tls.renewed_context import RenewedContext

FLIGHTS_MAX: Final = 4
"""The rounds of messages that a handshake may need. TLS 1.3 takes three, and a fourth for the session tickets."""


class NodeTls(NamedTuple):
    """The TLS contexts of a node. A context is None if the node does not use TLS for that purpose.

    - `listener` is for the HTTPS listeners.
    - `proxy` is for HTTP requests to other nodes.
    - `kafka` has the contexts of the Kafka listeners, by listener name.
    - `fetcher` is for this broker's connections to the replication listeners of other brokers.
    - `peer` makes no connections. It only watches the files of the peer link, so that their renewal is logged.
    """

    listener: RenewedContext | None = None
    proxy: RenewedContext | None = None
    kafka: Mapping[str, RenewedContext] = {}
    fetcher: RenewedContext | None = None
    peer: RenewedContext | None = None
    lifetimes: Mapping[str, Sequence[Lifetime]] = {}
    """For each link, the lifetime of the loaded certificate and then those of its authorities. Renewals update it."""
    authorities: Mapping[str, str] = {}
    """For each link that checks clients' certificates, a digest of its authorities (S35). Renewals update it."""

    @property
    def contexts(self) -> list[RenewedContext]:
        named = (self.listener, self.proxy, *self.kafka.values(), self.fetcher, self.peer)
        return [context for context in named if context is not None]


class _Loaded(NamedTuple):
    """The fields of `NodeTls` that each context updates when it has loaded its files."""

    lifetimes: dict[str, list[Lifetime]]
    authorities: dict[str, str]


def read_node_tls(config: NodeConfig, warnings: list[str]) -> NodeTls:
    """Read and check all TLS files of the node, and return its contexts. Raise ConfigError for an unusable file.

    If other nodes may reject a certificate, append a warning to `warnings`.
    """
    listener = peer = None
    loaded = _Loaded({}, {})
    if config.http_tls is not None and any(at.tls for at in config.http_listeners):
        certificate, key = _pems("http.ssl", config.http_tls)
        authorities = None if config.http_authorities is None else Pem("http.ssl.authorities", config.http_authorities)
        https = ListenerTls(
            certificate=certificate,
            key=key,
            authorities=authorities,
            client_auth=config.http_client_auth,
            choice=config.http_tls_choice,
        )
        listener = _renewed("HTTPS listener", _listener_context, _with_usable_suites(https), loaded)
    if config.peer_tls is not None:
        certificate, key = _pems("peer.ssl", config.peer_tls)
        authorities = Pem("peer.ssl.authorities", config.peer_tls.authorities)
        files = ListenerTls(certificate=certificate, key=key, authorities=authorities, client_auth=ClientAuth.REQUIRED)
        peer = _renewed("peer link", _broker_context, files, loaded)
        _check_peer_link(config.peer_tls, config.node_id, warnings)
    kafka = {
        name: _renewed(f"listener {name}", _listener_context, _with_usable_suites(tls), loaded)
        for name, tls in config.kafka_tls.items()
    }
    return NodeTls(
        listener,
        _proxy_context(config),
        kafka,
        _fetcher_context(config, warnings),
        peer,
        loaded.lifetimes,
        loaded.authorities,
    )


def _with_usable_suites(tls: ListenerTls) -> ListenerTls:
    """Return `tls`, or raise ConfigError if no client could connect with its `ssl.cipher.suites`.

    That happens if TLS 1.3 is off and all the suites need another kind of key.
    """
    if tls.choice.has_1_3 or not tls.choice.ciphers:
        return tls
    client = client_context()
    client.check_hostname = False
    client.verify_mode = ssl.CERT_NONE
    try:
        _handshake(_listener_context(replace(tls, client_auth=ClientAuth.NONE)), client)
    except ssl.SSLError:
        reason = f"none of them fits the key of {tls.certificate}; name one that does"
        raise ConfigError(f"{SUITES} does not hold: {reason}") from None
    return tls


def _renewed(
    link: str,
    build: Callable[[ListenerTls], ssl.SSLContext],
    tls: ListenerTls,
    loaded: _Loaded | None = None,
) -> RenewedContext:
    """Return a context that follows its files. Whenever it has loaded a certificate, it updates `loaded`."""

    def build_and_note() -> ssl.SSLContext:
        context = build(tls)
        if loaded is not None:
            # A metric must not keep a node from using a certificate that OpenSSL accepts.
            with suppress(ConfigError, OSError, ValueError):
                authorities = [] if tls.authorities is None else read_certificates(tls.authorities)
                if tls.client_auth is not ClientAuth.NONE:
                    trusted = sorted({authority.hex() for authority in authorities})
                    loaded.authorities[f"the certificate authorities of the {link[:100]}"] = digest(trusted)
                loaded.lifetimes[link] = chain_lifetimes(read_certificates(tls.certificate), authorities)
        return context

    return RenewedContext(link, build_and_note, _files(tls.certificate, tls.key, tls.authorities))


def _files(*pems: Pem | None) -> list[str]:
    return [str(pem.path) for pem in pems if pem is not None and pem.path is not None]


def _listener_context(tls: ListenerTls) -> ssl.SSLContext:
    """Build the TLS context of a listener.

    Clients' certificates are checked only against the listener's authorities, never against the system's authorities.
    """
    context = server_context()
    if not tls.choice.has_1_2:
        context.minimum_version = ssl.TLSVersion.TLSv1_3
    if not tls.choice.has_1_3:
        context.maximum_version = ssl.TLSVersion.TLSv1_2
    if tls.choice.ciphers:
        context.set_ciphers(":".join(tls.choice.ciphers))
    load_chain(context, tls.certificate, tls.key, tls.key_password)
    if tls.client_auth is not ClientAuth.NONE:
        assert tls.authorities is not None, "broker.configuration demands them"
        load_authorities(context, tls.authorities)
        context.verify_mode = ssl.CERT_REQUIRED if tls.client_auth is ClientAuth.REQUIRED else ssl.CERT_OPTIONAL
    return context


def _broker_context(tls: ListenerTls) -> ssl.SSLContext:
    """Build the TLS context for connections to other brokers.

    The context does not check the name in the other broker's certificate, so its callers must do that. If `tls` names
    no authorities, the context trusts this node's own certificate chain and the system's authorities.
    """
    context = client_context()
    if not tls.choice.has_1_2:
        context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    load_chain(context, tls.certificate, tls.key, tls.key_password)
    load_authorities(context, tls.authorities or tls.certificate)
    if tls.authorities is None:
        context.load_default_certs()
    return context


def _fetcher_context(config: NodeConfig, warnings: list[str]) -> RenewedContext | None:
    """Return the context for connections to other brokers' replication listeners, or None if those have no TLS.

    Also check that other brokers would accept this broker's certificate. A broker is identified by the name node-<id>
    in its certificate (S9), so it can move to another address. A certificate that names no node must be for the
    broker's host.
    """
    name = config.replication_listener
    tls = None if name is None else config.kafka_tls.get(name)
    if name is None or tls is None:
        return None
    advertised = next(at.host for at in config.advertised_kafka if at.name == name)
    host = advertised if config.listener_security[name].mechanisms else None
    unlimited = replace(tls, choice=TlsChoice())
    other_broker = _broker_context(unlimited)
    if tls.authorities is None and count_certificates(tls.certificate) == 1:
        # Other brokers do not have this certificate, so the check must not pass only because it trusts itself.
        other_broker.verify_flags &= ~ssl.VERIFY_X509_PARTIAL_CHAIN
    _check_among_brokers(
        _listener_context(unlimited), other_broker, str(tls.certificate), config.node_id, warnings, host=host
    )
    return _renewed("replication from other brokers", _broker_context, tls)


def _proxy_context(config: NodeConfig) -> RenewedContext | None:
    """Return the context for HTTPS requests to other nodes, or None if the nodes use plain HTTP.

    If `http.ssl.authorities` is set, the context trusts only those. Otherwise it trusts the system's authorities, the
    peer link's authorities and this node's own chain. Nodes whose certificates come from one authority then trust each
    other without a further setting.
    """
    if not config.advertised_http.tls:
        return None
    own = None if config.http_tls is None else _pems("http.ssl", config.http_tls)
    shown = None if config.http_client_auth is ClientAuth.NONE else own
    if config.http_authorities is not None:
        trusted = [Pem("http.ssl.authorities", config.http_authorities)]
    else:
        trusted = [] if own is None else [own[0]]
        if config.peer_tls is not None:
            trusted.append(Pem("peer.ssl.authorities", config.peer_tls.authorities))

    def build() -> ssl.SSLContext:
        context = client_context()
        for authorities in trusted:
            load_authorities(context, authorities)
        if shown is not None:
            load_chain(context, *shown)
        if config.http_authorities is None:
            context.load_default_certs()
        return context

    return RenewedContext("HTTPS to other nodes", build, _files(*(shown or ()), *trusted))


def _pems(keys: str, files: TlsFiles | PeerTlsFiles) -> tuple[Pem, Pem]:
    return Pem(f"{keys}.certificate", files.certificate), Pem(f"{keys}.key", files.key)


# -- the peer link ---------------------------------------------------------------------------------------------------


def _check_peer_link(files: PeerTlsFiles, node_id: int, warnings: list[str]) -> None:
    """Check the peer link's certificate by a handshake of this node with itself, as other nodes will do it.

    Raise ConfigError if the certificate lacks this node's name. A certificate that has expired, or that the configured
    authorities did not sign, causes only a warning. It may still work while authorities are being replaced, and a
    single node needs no certificate.
    """
    tls = PeerTls(str(files.certificate), str(files.key), str(files.authorities))
    subject = f"peer.ssl.certificate={files.certificate}"
    _check_among_brokers(accepting_context(tls), dialing_context(tls), subject, node_id, warnings)


def _check_among_brokers(
    server_side: ssl.SSLContext,
    client_side: ssl.SSLContext,
    subject: str,
    node_id: int,
    warnings: list[str],
    *,
    host: str | None = None,
) -> None:
    """Check by a handshake between the two contexts that other brokers would accept this node's certificate.

    `subject` names the certificate's setting in messages. An untrusted certificate causes a warning, and a certificate
    without this node's name raises ConfigError. `host` is the advertised host, and is given if brokers log in on this
    listener. A certificate for that host is then enough, and another name causes only a warning, because clients may
    know the node by that name.
    """
    try:
        shown = _handshake(server_side, client_side)
    except ssl.SSLCertVerificationError as error:
        warnings.append(
            f"{subject}: a node with the same authorities rejects it: {error.verify_message}; the link to other nodes "
            "needs a certificate that they trust"
        )
        return
    except ssl.SSLError as error:
        raise ConfigError(f"{subject}: can't be used for TLS 1.3{openssl_reason(error)}") from None
    if is_certificate_of(shown, node_id) or (host is not None and is_certificate_at(shown, node_id, host)):
        return
    missing = f"{subject}: does not carry the name node-{node_id} (its names: {', '.join(names_of(shown)) or 'none'})"
    if host is None:
        raise ConfigError(f"{missing}; use this node's own")
    warnings.append(f"{missing}: other brokers can't copy partitions from this node")


def _handshake(server_side: ssl.SSLContext, client_side: ssl.SSLContext) -> dict[str, Any]:
    """Do a TLS handshake in memory, and return the server's certificate as the client sees it. Raises SSLError."""
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    client = client_side.wrap_bio(to_client, to_server)
    server = server_side.wrap_bio(to_server, to_client, server_side=True)
    waiting = {client, server}
    for _ in range(FLIGHTS_MAX):
        for side in (client, server):
            if side not in waiting:
                continue
            try:
                side.do_handshake()
                waiting.discard(side)
            except ssl.SSLWantReadError:
                pass
    assert not waiting, "every flight was delivered"
    shown: dict[str, Any] | None = client.getpeercert()
    assert shown is not None, "a server shows a certificate"
    return shown
