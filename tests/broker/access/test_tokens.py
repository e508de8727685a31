"""Only tokens that the issuer signed for this cluster prove a user, whatever they say of themselves."""

import asyncio
import base64
import hmac
import http.server
import json
import threading
from concurrent.futures import ThreadPoolExecutor

import jwt
import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from broker.access.token_keys import KEY_SET_BYTES_MAX, parse_key_set, read_key_set
from broker.access.token_settings import TokenSettings
from broker.access.tokens import TokenError, Tokens, UndecidedTokenError
from runtime.background.tasks import Tasks, raise_bug
from tests.broker.access.token_issuer import CLAIMS, NOW_S, RSA, Clock, Issuer, key_set, signed
from tests.waiting import until

EC = ec.generate_private_key(ec.SECP256R1())


def encoded(value):
    return base64.urlsafe_b64encode(json.dumps(value).encode()).rstrip(b"=").decode()


@pytest.fixture
def clock():
    return Clock()


@pytest.fixture
def issuer():
    return Issuer(key_set(("a", RSA), ("b", EC)))


@pytest.fixture
async def make_tokens(clock, issuer):
    made = []

    def make(users=(), **settings):
        settings = TokenSettings(keys_url="https://idp/keys", **{"audiences": ("x", "kafka"), "issuer": "*"} | settings)
        threads = lambda count, _: ThreadPoolExecutor(count)  # noqa: E731 - an argument
        made.append(
            Tokens(
                settings,
                Tasks(raise_bug),
                clock=clock,
                threads=threads,
                password_users=lambda: users,
                read=issuer,
            )
        )
        return made[-1]

    yield make
    for one in made:
        one.close()


@pytest.fixture
def tokens(make_tokens):
    return make_tokens(issuer="https://idp")


async def refusal(tokens, text):
    with pytest.raises(TokenError) as caught:
        await tokens.verify(text)
    assert text not in str(caught.value)
    return str(caught.value)


async def test_a_signed_token_proves_its_user_until_it_expires(tokens):
    found = await tokens.verify(signed())
    assert found == ("User:alice", 630_000), "with the clock skew"
    assert (await tokens.verify(signed(EC, "b", "ES256", sub="bob"))).principal == "User:bob"
    assert (await tokens.verify(signed(algorithm="PS512"))).principal == "User:alice"


@pytest.mark.sampled(4)
@pytest.mark.parametrize(("claims", "reason"), [
    ({"exp": NOW_S - 31}, "has expired"),
    ({"exp": None}, "no valid time exp"),
    ({"exp": float("nan")}, "no valid time exp"),
    ({"exp": float("inf")}, "no valid time exp"),
    ({"exp": True}, "no valid time exp"),
    ({"exp": 10**400}, "no valid time exp"),
    ({"exp": 1e300}, "no valid time exp"),
    ({"iat": None}, "no valid time iat"),
    ({"iat": NOW_S + 31}, "not valid yet"),
    ({"nbf": NOW_S + 31}, "not valid yet"),
    ({"nbf": "soon"}, "no valid time nbf"),
    ({"aud": "other"}, "another audience"),
    ({"aud": None}, "another audience"),
    ({"iss": "https://evil"}, "another issuer"),
    ({"iss": None}, "another issuer"),
    ({"iss": "*"}, "another issuer"),
    ({"sub": "*"}, "names no user"),
    ({"sub": "ANONYMOUS"}, "names no user"),
    ({"sub": " "}, "names no user"),
    ({"sub": 7}, "names no user"),
    ({"sub": "half \ud800 a pair"}, "names no user"),
])  # fmt: skip
async def test_a_token_with_wrong_claims_is_refused(tokens, claims, reason):
    payload = {name: value for name, value in (CLAIMS | claims).items() if value is not None}
    text = jwt.PyJWS().encode(json.dumps(payload).encode(), RSA, "RS256", {"kid": "a"})
    assert reason in await refusal(tokens, text)


@pytest.mark.sampled(2)
@pytest.mark.parametrize("audience", ["other", ["kafka"], [], "", "*"])
async def test_without_an_expected_audience_a_token_must_not_name_one(make_tokens, audience):
    text = signed(aud=audience)
    assert "set sasl.oauthbearer.expected.audience" in await refusal(make_tokens(audiences=()), text)
    await make_tokens(audiences=()).verify(signed(aud=None))


async def test_a_star_stands_for_any_audience_in_the_setting_but_not_in_a_token(make_tokens):
    for audience in ("other", None):
        await make_tokens(audiences=("*",)).verify(signed(aud=audience))
    assert "another audience" in await refusal(make_tokens(), signed(aud="*"))


async def test_a_star_stands_for_any_issuer(make_tokens):
    assert (await make_tokens(issuer="*").verify(signed(iss="https://other"))).principal == "User:alice"
    assert "another issuer" in await refusal(make_tokens(issuer=""), signed())


async def test_a_token_never_logs_in_as_a_user_who_has_a_password(make_tokens):
    tokens = make_tokens(users={"admin"})
    assert "has a password" in await refusal(tokens, signed(sub="admin"))
    await tokens.verify(signed(sub="robot"))
    with pytest.raises(UndecidedTokenError):
        await make_tokens(users=None).verify(signed(sub="admin"))


async def test_a_clock_that_differs_a_little_does_no_harm(tokens):
    assert (await tokens.verify(signed(exp=NOW_S - 25, nbf=NOW_S + 25))).lifetime_ms == 5000


@pytest.mark.ci
async def test_the_token_does_not_choose_how_it_is_checked(tokens):
    unsigned = f"{encoded({'alg': 'none', 'kid': 'a'})}.{encoded(CLAIMS)}."
    assert "not signed with a private key" in await refusal(tokens, unsigned)
    public = RSA.public_key().public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    body = f"{encoded({'alg': 'HS256', 'kid': 'a'})}.{encoded(CLAIMS)}"
    signature = base64.urlsafe_b64encode(hmac.digest(public, body.encode(), "sha256")).rstrip(b"=").decode()
    assert "not signed with a private key" in await refusal(tokens, f"{body}.{signature}")
    assert "signature is wrong" in await refusal(tokens, signed(rsa.generate_private_key(65537, 2048)))
    assert "unknown key" in await refusal(tokens, signed(EC, "a", "ES256"))
    head, _, mark = signed().split(".")
    assert "signature is wrong" in await refusal(tokens, f"{head}.{encoded(CLAIMS | {'sub': 'admin'})}.{mark}")


@pytest.mark.parametrize("text", ["-", "a", "a.b.c", "ä.ö.ü", f"{encoded([])}.{encoded({})}.x", "." * 70_000,
                                  f"{base64.urlsafe_b64encode(b'[' * 30_000).decode()}.e30.x"])  # fmt: skip
async def test_what_is_no_token_is_refused(tokens, text):
    assert ("too long" if len(text) > 65_536 else "no signed token") in await refusal(tokens, text)


# -- the issuer's keys -----------------------------------------------------------------------------------------------


async def test_each_key_that_fits_a_token_is_tried(tokens, issuer):
    first, second, by_thumbprint = (ec.generate_private_key(ec.SECP256R1()) for _ in range(3))
    issuer.keys = key_set(("shared", RSA), ("shared", first), ("shared", second), (None, by_thumbprint))
    issuer.keys["keys"][-1]["x5t"] = "print"
    for key in (first, second):
        await tokens.verify(signed(key, "shared", "ES256"))
    await tokens.verify(signed(RSA, "shared"))
    await tokens.verify(jwt.encode(CLAIMS, by_thumbprint, "ES256", {"x5t": "print"}))
    await tokens.verify(jwt.encode(CLAIMS, second, "ES256"))
    assert "signature is wrong" in await refusal(tokens, signed(by_thumbprint, "shared", "ES256"))
    assert "signature is wrong" in await refusal(tokens, jwt.encode(CLAIMS, first, "ES256", {"x5t": "print"}))


async def test_a_token_is_checked_with_only_a_few_keys(tokens, issuer):
    others = [("same", ec.generate_private_key(ec.SECP256R1())) for _ in range(8)]
    issuer.keys = key_set(*others, ("same", EC))
    assert "signature is wrong" in await refusal(tokens, signed(EC, "same", "ES256"))


async def test_all_who_come_with_a_new_key_wait_for_one_read(tokens, issuer):
    await tokens.verify(signed())
    issuer.keys = key_set(("a", RSA), ("c", EC))
    await asyncio.gather(*(tokens.verify(signed(EC, "c", "ES256")) for _ in range(10)))
    assert issuer.reads == 2


async def test_a_key_that_is_published_during_a_read_is_found_by_the_next(tokens, issuer):
    issuer.answers.clear()
    first = asyncio.create_task(tokens.verify(signed()))
    await until(lambda: issuer.reads == 1)
    issuer.keys = key_set(("a", RSA), ("c", EC))
    later = asyncio.gather(*(tokens.verify(signed(EC, "c", "ES256")) for _ in range(3)))
    await asyncio.sleep(0)
    issuer.answers.set()
    await asyncio.gather(first, later)
    assert issuer.reads == 2


async def test_unknown_keys_cause_few_reads_and_do_not_keep_a_new_one_out(tokens, issuer, clock):
    await tokens.verify(signed())
    assert "unknown key" in await refusal(tokens, signed(EC, "c", "ES256"))
    issuer.keys = key_set(("c", EC))
    await tokens.verify(signed(EC, "c", "ES256"))
    for _ in range(3):
        for key_id in "uvwxyz":
            assert "unknown key" in await refusal(tokens, signed(EC, key_id, "ES256"))
        clock.ms += 10_000
    assert issuer.reads == 3 + 2


async def test_a_key_is_refused_for_good_only_after_a_look_for_it(tokens, issuer, clock):
    for _ in range(3):
        with pytest.raises(TokenError) as refused:
            await tokens.verify(signed(EC, "foreign", "ES256"))
        assert TokenError is refused.type
    issuer.keys = key_set(("new", EC))
    with pytest.raises(UndecidedTokenError):
        await tokens.verify(signed(EC, "new", "ES256"))
    clock.ms += 10_000
    await tokens.verify(signed(EC, "new", "ES256"))


async def test_known_keys_do_not_wait_for_an_issuer_that_hangs(make_tokens, issuer):
    tokens = make_tokens(refresh_ms=1)
    await tokens.verify(signed())
    issuer.answers.clear()
    await until(lambda: issuer.reads > 1)
    with pytest.raises(StopIteration):
        tokens.verify(signed()).send(None)  # it ends without a single wait
    issuer.answers.set()


async def test_logins_go_on_while_the_issuer_is_away_and_a_withdrawn_key_ends(make_tokens, issuer):
    tokens = make_tokens(refresh_ms=1, retry_backoff_ms=1, retry_backoff_ms_max=2)

    async def publish(keys):
        issuer.keys, reads = keys, issuer.reads
        await until(lambda: issuer.reads > reads + 2)

    issuer.keys, keys = None, issuer.keys
    with pytest.raises(UndecidedTokenError, match="can't be read now"):
        await tokens.verify(signed())
    await publish(keys)
    await tokens.verify(signed())
    await publish(None)
    await tokens.verify(signed())
    await publish(key_set(("b", EC)))
    assert "unknown key" in await refusal(tokens, signed())


async def test_many_logins_read_the_keys_once(tokens, issuer):
    assert len(await asyncio.gather(*(tokens.verify(signed()) for _ in range(20)))) == 20
    assert issuer.reads == 1


def test_only_public_keys_for_signatures_count():
    keys = key_set(("a", RSA))["keys"]
    secret = {"kty": "oct", "k": "c2VjcmV0", "kid": "s"}
    found = parse_key_set(json.dumps({"keys": [*keys, secret, keys[0] | {"use": "enc"}, {"kty": "RSA"}]}).encode())
    assert [key.names for key in found] == [{"kid": "a"}]
    for content in (b"", b"[]", b'{"keys": 1}', json.dumps({"keys": [secret]}).encode(), b'{"keys": [1]}', b"[" * 9999):
        with pytest.raises(ValueError, match="JSON Web Key Set"):
            parse_key_set(content)


@pytest.fixture
def server():
    """Serves `/keys`, a redirect to it, and one answer that is too large; as some providers, not to Python."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            is_blocked = "python" in self.headers["User-Agent"].lower()
            self.send_response(403 if is_blocked else 302 if self.path == "/moved" else 200)
            self.send_header("Location", "/keys")
            self.end_headers()
            self.wfile.write(b"keys" if self.path == "/keys" else b"x" * (KEY_SET_BYTES_MAX + 1))

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as running:
        thread = threading.Thread(target=running.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        yield f"http://127.0.0.1:{running.server_port}"
        running.shutdown()
        thread.join()


def test_the_key_set_comes_from_the_named_location_only_and_is_bounded(server, tmp_path):
    assert read_key_set(f"{server}/keys") == b"keys"
    with pytest.raises(OSError, match="302"):
        read_key_set(f"{server}/moved")
    with pytest.raises(OSError, match="larger than"):
        read_key_set(f"{server}/large")
    (tmp_path / "my keys").write_bytes(b"x")
    assert read_key_set((tmp_path / "my keys").as_uri()) == b"x"
    (tmp_path / "large").write_bytes(b"x" * (KEY_SET_BYTES_MAX + 1))
    with pytest.raises(OSError, match="larger than"):
        read_key_set((tmp_path / "large").as_uri())
