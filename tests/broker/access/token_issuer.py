"""An issuer of signed tokens, with its key set and a clock that the test moves."""

import json
import threading

import jwt
from cryptography.hazmat.primitives.asymmetric import rsa

NOW_S = 1_800_000_000
RSA = rsa.generate_private_key(65537, 2048)
CLAIMS = {"sub": "alice", "iat": NOW_S - 60, "exp": NOW_S + 600, "aud": ["kafka", "other"], "iss": "https://idp"}


def key_set(*keys):
    found = []
    for key_id, key in keys:
        algorithm = jwt.algorithms.RSAAlgorithm if isinstance(key, rsa.RSAPrivateKey) else jwt.algorithms.ECAlgorithm
        found.append(algorithm.to_jwk(key.public_key(), as_dict=True) | {"kid": key_id})
    return {"keys": found}


def signed(key=RSA, key_id="a", algorithm="RS256", **claims):
    return jwt.encode(CLAIMS | claims, key, algorithm, {"kid": key_id})


class Clock:
    ms = 0.0

    def wall_ms(self):
        return NOW_S * 1000 + int(self.ms)

    def monotonic_ms(self):
        return self.ms


class Issuer:
    """Answers with its key set, counts how often, and fails if it has none."""

    def __init__(self, keys):
        self.keys = keys
        self.reads = 0
        self.answers = threading.Event()
        self.answers.set()

    def __call__(self, _url):
        keys = self.keys
        self.reads += 1
        self.answers.wait(30)
        if keys is None:
            raise OSError("unreachable")
        return json.dumps(keys).encode()
