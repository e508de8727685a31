"""A client that logs in with SCRAM, for benchmarks and tests. It shares its arithmetic with the server."""

import base64
import hmac
from typing import Final

from metadata.access.credentials import MIN_ITERATIONS, ScramMechanism
from metadata.access.scram import _CLIENT_KEY, _SERVER_KEY, ScramError, _decoded, _salted, _stored_key, _value, _xor

_ITERATIONS_ACCEPTED_MAX: Final = 1_000_000


class ScramClient:
    """The client's side of one exchange; it proves to know the password, and the server proves to know the user."""

    def __init__(self, mechanism: ScramMechanism, user: str, password: str, *, nonce: str) -> None:
        """`nonce` is random, without commas."""
        self._mechanism = mechanism
        self._password = password
        self._nonce = nonce.encode()
        self._first = b"n=%b,r=%b" % (user.replace("=", "=3D").replace(",", "=2C").encode(), self._nonce)
        self._server_signature = b""

    def first(self) -> bytes:
        """The first message."""
        return b"n,," + self._first

    def final(self, server_first: bytes) -> bytes:
        """The second message, for the server's answer to the first. Takes milliseconds."""
        attributes = server_first.split(b",")
        if len(attributes) < 3:
            raise ScramError("invalid SCRAM server-first message")
        nonce, salt = _value(attributes[0], b"r"), _decoded(_value(attributes[1], b"s"))
        iterations = _value(attributes[2], b"i")
        if not nonce.startswith(self._nonce) or len(nonce) == len(self._nonce):
            raise ScramError("the SCRAM nonce is not the one of this exchange")
        if not iterations.isdigit() or not MIN_ITERATIONS <= int(iterations[:10]) <= _ITERATIONS_ACCEPTED_MAX:
            raise ScramError("the server demands an unusual number of SCRAM iterations")
        salted_password = _salted(self._password, self._mechanism, salt, int(iterations))
        hash_name = self._mechanism.hash_name
        without_proof = b"c=biws,r=" + nonce
        auth_message = b",".join((self._first, server_first, without_proof))
        client_key = hmac.digest(salted_password, _CLIENT_KEY, hash_name)
        proof = _xor(client_key, hmac.digest(_stored_key(self._mechanism, salted_password), auth_message, hash_name))
        server_key = hmac.digest(salted_password, _SERVER_KEY, hash_name)
        self._server_signature = hmac.digest(server_key, auth_message, hash_name)
        return b"%b,p=%b" % (without_proof, base64.b64encode(proof))

    def check(self, server_final: bytes) -> None:
        """Raises ScramError unless the server knows the user's credential."""
        assert self._server_signature, "`final` comes first"
        if not hmac.compare_digest(server_final, b"v=" + base64.b64encode(self._server_signature)):
            raise ScramError("the server did not prove that it knows this user")
