"""Finds the certificates of encrypted Kafka listeners, in `kafka.ssl.*` or in Kafka's own settings for PEM stores.

A listener's own store (`listener.name.NAME.ssl.keystore.location`) takes precedence over `kafka.ssl.*`, which takes
precedence over the stores for all listeners. Java's key stores are refused, with the commands that convert them.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import Final

from broker.configuration.config_file import Setting, refuse
from broker.configuration.config_values import ConfigError
from broker.configuration.listener_keys import ListenerSettings
from broker.configuration.tls_choice import PROTOCOLS, SUITES, TlsChoice, choose_tls

PEM_BEGIN: Final = b"-----BEGIN "


class ClientAuth(StrEnum):
    """Whether clients show a certificate: Kafka's `ssl.client.auth`."""

    NONE = "none"
    REQUESTED = "requested"
    REQUIRED = "required"


@dataclass(frozen=True, slots=True)
class Pem:
    """Certificates or a key in PEM, given as a file or as text. `str` shows the setting, but never the PEM text."""

    setting: str
    path: Path | None = None
    text: str = field(default="", repr=False)

    def __str__(self) -> str:
        return self.setting if self.path is None else f"{self.setting}={self.path}"


@dataclass(frozen=True, slots=True, kw_only=True)
class ListenerTls:
    certificate: Pem
    """The certificate chain that the listener presents to clients."""
    key: Pem
    key_password: str = field(default="", repr=False)
    authorities: Pem | None = None
    """The authorities that sign the certificates of clients and other brokers."""
    client_auth: ClientAuth = ClientAuth.NONE
    choice: TlsChoice = field(default_factory=TlsChoice)


def listener_tls(
    settings: ListenerSettings, *, protocol: str, is_replication: bool, shared: ListenerTls | None
) -> ListenerTls:
    """Return the TLS settings of one listener, or raise ConfigError. `shared` has the files of `kafka.ssl.*`."""
    keys = _key_store(settings.own) or (shared and (shared.certificate, shared.key)) or _key_store(settings.common)
    if keys is None:
        raise ConfigError(
            f"kafka.ssl.certificate is not set: {settings.listener} is {protocol} and needs it and kafka.ssl.key, or "
            "Kafka's ssl.keystore.type=PEM and ssl.keystore.location"
        )
    client_auth = _client_auth(settings, protocol, is_replication=is_replication)
    authorities = _trust_store(settings.own) or (shared.authorities if shared else None)
    if authorities is None and (is_replication or client_auth is not ClientAuth.NONE):
        authorities = _trust_store(settings.common)  # Kafka's files often name one in Java's format that nothing uses
    if authorities is None and is_replication and protocol == "SSL":
        raise ConfigError(
            f"kafka.ssl.authorities is not set: brokers copy over {settings.listener} (inter.broker.listener.name) "
            "and must authenticate each other there"
        )
    if authorities is None and client_auth is not ClientAuth.NONE:
        raise ConfigError(
            f"kafka.ssl.authorities is not set: ssl.client.auth={client_auth} for {settings.listener} needs those that "
            "sign clients' certificates"
        )
    return ListenerTls(
        certificate=keys[0],
        key=keys[1],
        key_password=settings.value("ssl.key.password"),
        authorities=authorities,
        client_auth=client_auth,
        choice=tls_choice(settings),
    )


def tls_choice(settings: ListenerSettings) -> TlsChoice:
    return choose_tls(settings.value(PROTOCOLS) or (), settings.value(SUITES) or ())


def _client_auth(settings: ListenerSettings, protocol: str, *, is_replication: bool) -> ClientAuth:
    """Return whether the listener asks clients for certificates.

    As in Kafka, a SASL_SSL listener does so only if its own setting says so (KIP-684). Without any setting, only a
    replication listener with the protocol SSL requires them.
    """
    key = "ssl.client.auth"
    own = settings.own.get(key)
    common = settings.common.get(key)
    if own is None and protocol == "SASL_SSL":
        return ClientAuth.NONE
    if own is None and common is None:
        return ClientAuth.REQUIRED if is_replication else ClientAuth.NONE
    return ClientAuth(settings.value(key))


def _key_store(settings: Mapping[str, Setting]) -> tuple[Pem, Pem] | None:
    """The certificate chain and its key; None if there are no settings for them."""
    if (store := _store(settings, "ssl.keystore")) is not None:
        return store, store
    chain, key = (_text(settings, f"ssl.keystore.{name}") for name in ("certificate.chain", "key"))
    if (chain is None) != (key is None):
        missing = "certificate.chain" if chain is None else "key"
        raise ConfigError(f"ssl.keystore.{missing} is not set: a key store has a certificate and its key")
    return None if chain is None or key is None else (chain, key)


def _trust_store(settings: Mapping[str, Setting]) -> Pem | None:
    return _store(settings, "ssl.truststore") or _text(settings, "ssl.truststore.certificates")


def _text(settings: Mapping[str, Setting], key: str) -> Pem | None:
    setting = settings.get(key)
    return Pem(setting.key, text=setting.value) if setting is not None and setting.value else None


def _store(settings: Mapping[str, Setting], prefix: str) -> Pem | None:
    """Return the file of a key store or trust store, or None if none is set. Refuse a file that is not PEM."""
    location = settings.get(f"{prefix}.location")
    kind = settings.get(f"{prefix}.type")
    if location is None or not location.value:
        return None
    path = Path(location.value).absolute()
    try:
        is_pem = PEM_BEGIN in path.read_bytes()
    except OSError as error:
        raise refuse(location, f"can't be read: {error.strerror}") from None
    if not is_pem or (kind is not None and kind.value.upper() != "PEM"):
        name = path.stem
        raise refuse(
            location,
            f"only PEM can be read; convert the store and set {prefix}.type=PEM: keytool -importkeystore "
            f"-srckeystore {path.name} -destkeystore {name}.p12 -deststoretype PKCS12 && openssl pkcs12 -in {name}.p12 "
            f"-nodes -out {name}.pem",
        )
    return Pem(location.key, path)
