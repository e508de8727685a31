"""SCRAM (RFC 5802, RFC 7677): credentials from a password, their check, and both sides of the exchange.

Names and passwords are used as unchanged UTF-8, as in Kafka and its clients, because SASLprep would merge different
users. There is no channel binding. The exchange is a state machine over messages, and the caller supplies all
randomness.
"""

import base64
import hashlib
import hmac
import string
from collections.abc import Callable
from typing import Final, NamedTuple

from metadata.access.credentials import MIN_ITERATIONS, Credentials, ScramCredential, ScramMechanism

SALT_CHARACTERS: Final = 25
"""The length of the salts that Kafka's tools make."""
_DIGITS: Final = (string.digits + string.ascii_lowercase).encode()
_CLIENT_KEY: Final = b"Client Key"
_SERVER_KEY: Final = b"Server Key"
_NO_BINDING: Final = (b"n", b"y")
_ITERATIONS_ACCEPTED_MAX: Final = 1_000_000


class ScramError(Exception):
    """The exchange failed; the message is for the client."""


# -- credentials ------------------------------------------------------------------------------------------------------


def credentials_of(password: str, *, salt: bytes, iterations: int = MIN_ITERATIONS) -> Credentials:
    """Derive a password's credentials for all mechanisms, which takes milliseconds.

    `salt` is 16 or more random bytes.
    """
    return {
        mechanism: credential_of(password, mechanism, salt=derived_salt(salt, mechanism), iterations=iterations)
        for mechanism in ScramMechanism
    }


def credential_of(password: str, mechanism: ScramMechanism, *, salt: bytes, iterations: int) -> ScramCredential:
    salted_password = _salted(password, mechanism, salt, iterations)
    return credential_of_salted(salted_password, mechanism, salt=salt, iterations=iterations)


def credential_of_salted(
    salted_password: bytes, mechanism: ScramMechanism, *, salt: bytes, iterations: int
) -> ScramCredential:
    """Derive the credential from a password that the client has already salted and hashed itself."""
    return ScramCredential(
        salt=salt,
        iterations=iterations,
        stored_key=_stored_key(mechanism, salted_password),
        server_key=hmac.digest(salted_password, _SERVER_KEY, mechanism.hash_name),
    )


def is_password(credential: ScramCredential, mechanism: ScramMechanism, password: str) -> bool:
    """Whether this is the password of the credential. Takes milliseconds."""
    salted_password = _salted(password, mechanism, credential.salt, credential.iterations)
    return hmac.compare_digest(credential.stored_key, _stored_key(mechanism, salted_password))


def derived_salt(key: bytes, text: str, *, length: int = SALT_CHARACTERS) -> bytes:
    """Derive a salt of digits and lowercase letters, as Kafka's tools make them. Equal arguments give equal salts."""
    number = int.from_bytes(hashlib.pbkdf2_hmac("sha256", key, text.encode(), 1, dklen=length))
    digits = bytearray()
    for _ in range(length):
        number, digit = divmod(number, len(_DIGITS))
        digits.append(_DIGITS[digit])
    return bytes(digits)


def _salted(password: str, mechanism: ScramMechanism, salt: bytes, iterations: int) -> bytes:
    return hashlib.pbkdf2_hmac(mechanism.hash_name, password.encode(), salt, iterations)


def _stored_key(mechanism: ScramMechanism, salted_password: bytes) -> bytes:
    return hashlib.new(mechanism.hash_name, hmac.digest(salted_password, _CLIENT_KEY, mechanism.hash_name)).digest()


# -- the exchange -----------------------------------------------------------------------------------------------------


class _ClientFirst(NamedTuple):
    """The parsed first message of a client: `n,a=authzid,n=user,r=nonce`, perhaps with more attributes."""

    gs2_header: bytes
    bare: bytes
    user: str
    nonce: bytes


class ScramServer:
    """The server's side of one exchange: two messages of the client, each with its answer."""

    def __init__(self, mechanism: ScramMechanism, *, nonce: str, credential: Callable[[str], ScramCredential]) -> None:
        """Prepare an exchange. `nonce` must be random and have no commas.

        `credential` returns the credential of a user by name. For an unknown user it must return a credential that no
        password fits.
        """
        self.mechanism = mechanism
        self.user: str | None = None
        """The name of the user, once the client has proven that it knows the password. None until then."""
        self._nonce = nonce.encode()
        self._credential_of = credential
        self._credential: ScramCredential
        self._first: _ClientFirst | None = None
        self._server_first = b""

    def respond(self, message: bytes) -> bytes:
        """Return the answer to the client's next message. Raises ScramError for a bad message or a wrong password."""
        assert self.user is None, "the exchange is over"
        if self._first is None:
            self._first = _parse_client_first(message)
            self._nonce = self._first.nonce + self._nonce
            self._credential = self._credential_of(self._first.user)
            salt = base64.b64encode(self._credential.salt)
            self._server_first = b"r=%b,s=%b,i=%d" % (self._nonce, salt, self._credential.iterations)
            return self._server_first
        return self._final(self._first, message)

    def _final(self, first: _ClientFirst, message: bytes) -> bytes:
        without_proof, separator, proof_text = message.rpartition(b",p=")
        attributes = without_proof.split(b",")
        if not separator or len(attributes) < 2:
            raise ScramError("invalid SCRAM client-final message")
        if _value(attributes[0], b"c") != base64.b64encode(first.gs2_header):
            raise ScramError("the SCRAM channel binding is not the one of the first message")
        if not _value(attributes[1], b"r").endswith(self._nonce):  # librdkafka before 2.6.1 repeats its own in front
            raise ScramError("the SCRAM nonce is not the one of this exchange")
        hash_name = self.mechanism.hash_name
        auth_message = b",".join((first.bare, self._server_first, without_proof))
        signature = hmac.digest(self._credential.stored_key, auth_message, hash_name)
        proof = _decoded(proof_text)
        client_key = _xor(proof, signature) if len(proof) == len(signature) else b""
        if not hmac.compare_digest(hashlib.new(hash_name, client_key).digest(), self._credential.stored_key):
            raise ScramError("wrong user name or password")
        self.user = first.user
        return b"v=" + base64.b64encode(hmac.digest(self._credential.server_key, auth_message, hash_name))


class ScramClient:
    """The client's side of one exchange: it proves that it knows the password, and checks the server's proof."""

    def __init__(self, mechanism: ScramMechanism, user: str, password: str, *, nonce: str) -> None:
        """Prepare an exchange. `nonce` must be random and have no commas."""
        self._mechanism = mechanism
        self._password = password
        self._nonce = nonce.encode()
        self._first = b"n=%b,r=%b" % (user.replace("=", "=3D").replace(",", "=2C").encode(), self._nonce)
        self._server_signature = b""

    def first(self) -> bytes:
        """Return the client's first message."""
        return b"n,," + self._first

    def final(self, server_first: bytes) -> bytes:
        """Return the client's second message, given the server's answer to the first. This takes milliseconds."""
        attributes = server_first.split(b",")
        if len(attributes) < 3:
            raise ScramError("invalid SCRAM server-first message")
        nonce = _value(attributes[0], b"r")
        salt = _decoded(_value(attributes[1], b"s"))
        iterations = _value(attributes[2], b"i")
        if not nonce.startswith(self._nonce) or len(nonce) == len(self._nonce):
            raise ScramError("the SCRAM nonce is not the one of this exchange")
        is_number = iterations.isdigit() and len(iterations) <= 10
        if not is_number or not MIN_ITERATIONS <= int(iterations) <= _ITERATIONS_ACCEPTED_MAX:
            raise ScramError("the server demands an unusual number of SCRAM iterations")
        salted_password = _salted(self._password, self._mechanism, salt, int(iterations))
        hash_name = self._mechanism.hash_name
        # "biws" is the Base64 of "n,,", the header of the first message.
        without_proof = b"c=biws,r=" + nonce
        auth_message = b",".join((self._first, server_first, without_proof))
        client_key = hmac.digest(salted_password, _CLIENT_KEY, hash_name)
        proof = _xor(client_key, hmac.digest(_stored_key(self._mechanism, salted_password), auth_message, hash_name))
        server_key = hmac.digest(salted_password, _SERVER_KEY, hash_name)
        self._server_signature = hmac.digest(server_key, auth_message, hash_name)
        return b"%b,p=%b" % (without_proof, base64.b64encode(proof))

    def check(self, server_final: bytes) -> None:
        """Raise ScramError unless the server's last message proves that it knows the user's credential."""
        assert self._server_signature, "`final` comes first"
        if not hmac.compare_digest(server_final, b"v=" + base64.b64encode(self._server_signature)):
            raise ScramError("the server did not prove that it knows this user")


def _parse_client_first(message: bytes) -> _ClientFirst:
    attributes = message.split(b",")
    if len(attributes) < 4:
        raise ScramError("invalid SCRAM client-first message")
    binding, authorization_id, name, nonce, *extensions = attributes
    if binding.startswith(b"p="):
        raise ScramError("SCRAM channel binding is not supported")
    if binding not in _NO_BINDING or name.startswith(b"m="):
        raise ScramError("invalid SCRAM client-first message, or an extension that is not supported")
    if b"tokenauth=true" in extensions:
        raise ScramError("delegation tokens are not supported: log in as a user")
    user = _user(_value(name, b"n"))
    if authorization_id and _user(_value(authorization_id, b"a")) != user:
        raise ScramError("a user cannot log in for another one: leave out the authorization id")
    nonce = _value(nonce, b"r")
    if not nonce:
        raise ScramError("the SCRAM nonce is empty")
    gs2_header = b"%b,%b," % (binding, authorization_id)
    return _ClientFirst(gs2_header, message[len(gs2_header) :], user, nonce)


def _user(saslname: bytes) -> str:
    """Decode a user name from a SCRAM message, in which a comma is `=2C` and an equals sign is `=3D`."""
    if saslname.count(b"=") != saslname.count(b"=2C") + saslname.count(b"=3D"):
        raise ScramError("invalid SCRAM user name: write , as =2C and = as =3D")
    try:
        name = saslname.replace(b"=2C", b",").replace(b"=3D", b"=").decode()
    except UnicodeDecodeError:
        raise ScramError("the SCRAM user name is not UTF-8") from None
    if not name:
        raise ScramError("the SCRAM user name is empty")
    return name


def _value(attribute: bytes, key: bytes) -> bytes:
    found, separator, value = attribute.partition(b"=")
    if found != key or not separator:
        raise ScramError(f"invalid SCRAM message: expected the attribute {key.decode()}")
    return value


def _decoded(text: bytes) -> bytes:
    try:
        return base64.b64decode(text, validate=True)
    except ValueError:
        raise ScramError("invalid SCRAM message: not Base64") from None


def _xor(left: bytes, right: bytes) -> bytes:
    return bytes(a ^ b for a, b in zip(left, right, strict=True))
