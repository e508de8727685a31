"""Logins by SCRAM: the examples of the RFCs, what each side refuses, and any bytes."""

import base64
import hashlib
import hmac

import pytest
from hypothesis import given
from hypothesis import strategies as st

from metadata.access.credentials import ScramMechanism
from metadata.access.scram import (
    SALT_CHARACTERS,
    ScramClient,
    ScramError,
    ScramServer,
    credential_of,
    credentials_of,
    derived_salt,
    is_password,
)

SHA_256, SHA_512 = ScramMechanism.SHA_256, ScramMechanism.SHA_512
CREDENTIALS = credentials_of("secret", salt=b"0123456789abcdef")
CLIENT_FIRST = b"n,,n=alice,r=client"


def server(mechanism=SHA_256, credentials=CREDENTIALS):
    return ScramServer(mechanism, nonce="server", credential=lambda user: credentials[mechanism])


def log_in(user, password, *, mechanism=SHA_256, credentials=CREDENTIALS):
    """The name that the server has proven after a whole exchange."""
    client, there = ScramClient(mechanism, user, password, nonce="client"), server(mechanism, credentials)
    client.check(there.respond(client.final(there.respond(client.first()))))
    return there.user


def test_the_example_of_rfc_7677():
    salt = base64.b64decode("W22ZaJ0SNY7soEsUEjb6gQ==")
    credential = credential_of("pencil", SHA_256, salt=salt, iterations=4096)
    there = ScramServer(SHA_256, nonce="%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0", credential=lambda user: credential)
    client = ScramClient(SHA_256, "user", "pencil", nonce="rOprNGfwEbeRWgbNEkqO")
    nonce = b"rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"

    assert client.first() == b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO"
    server_first = there.respond(client.first())
    assert server_first == b"r=" + nonce + b",s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
    final = client.final(server_first)
    assert final == b"c=biws,r=" + nonce + b",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
    server_final = there.respond(final)
    assert server_final == b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
    client.check(server_final)


@pytest.mark.sampled(2)
@pytest.mark.parametrize("mechanism", ScramMechanism)
@pytest.mark.parametrize("user", ["alice", "a,b=c=2C", "Ünï", "ª"])
def test_a_user_with_the_right_password_logs_in_under_an_unchanged_name(mechanism, user):
    assert log_in(user, "secret", mechanism=mechanism) == user


def test_a_wrong_password_is_refused():
    with pytest.raises(ScramError, match="wrong user name or password"):
        log_in("alice", "Secret")


def test_passwords_are_not_normalized():
    """SASLprep would turn both into the letter a."""
    credentials = credentials_of("ª", salt=b"0123456789abcdef")
    assert is_password(credentials[SHA_256], SHA_256, "ª")
    assert not is_password(credentials[SHA_256], SHA_256, "a")


def test_the_mechanisms_of_a_user_have_different_salts():
    assert CREDENTIALS[SHA_512].salt != CREDENTIALS[SHA_256].salt
    assert is_password(CREDENTIALS[SHA_512], SHA_512, "secret")


@pytest.mark.parametrize("length", [1, SALT_CHARACTERS, 64, 256])
def test_a_derived_salt_has_its_length_and_is_always_the_same(length):
    salt = derived_salt(b"key", "alice", length=length)
    assert len(salt) == length
    assert derived_salt(b"key", "alice", length=length) == salt
    assert salt.isalnum()


def test_old_librdkafka_which_repeats_its_nonce_logs_in():
    there = server()
    server_first = there.respond(CLIENT_FIRST)
    credential = CREDENTIALS[SHA_256]
    salted = hashlib.pbkdf2_hmac("sha256", b"secret", credential.salt, credential.iterations)
    client_key = hmac.digest(salted, b"Client Key", "sha256")
    without_proof = b"c=biws,r=clientclientserver"
    signature = hmac.digest(credential.stored_key, b",".join((CLIENT_FIRST[3:], server_first, without_proof)), "sha256")
    proof = bytes(one ^ other for one, other in zip(client_key, signature, strict=True))
    there.respond(without_proof + b",p=" + base64.b64encode(proof))
    assert there.user == "alice"


def test_a_client_that_knows_of_channel_binding_logs_in():
    there = server()
    there.respond(b"y,,n=alice,r=client")
    with pytest.raises(ScramError, match="channel binding is not the one"):
        there.respond(b"c=biws,r=clientserver,p=AAAA")


@pytest.mark.parametrize(
    ("message", "reason"),
    [
        (b"", "client-first"),
        (b"p=tls-unique,,n=alice,r=client", "channel binding is not supported"),
        (b"n,,n=alice,r=client,tokenauth=true", "delegation tokens are not supported"),
        (b"n,,m=new,n=alice,r=client", "extension"),
        (b"n,a=bob,n=alice,r=client", "for another one"),
        (b"n,,n=al=ice,r=client", "write , as =2C"),
        (b"n,,n=\xff,r=client", "not UTF-8"),
        (b"n,,n=,r=client", "name is empty"),
        (b"n,,n=alice,r=", "nonce is empty"),
        (b"n,,r=client,n=alice", "attribute n"),
    ],
)
def test_the_server_says_what_is_wrong_with_a_first_message(message, reason):
    with pytest.raises(ScramError, match=reason):
        server().respond(message)


@pytest.mark.parametrize(
    ("message", "reason"),
    [
        (b"c=biws,r=clientserver", "client-final"),
        (b"c=eSws,r=clientserver,p=AAAA", "channel binding"),
        (b"c=biws,r=client,p=AAAA", "nonce"),
        (b"c=biws,r=clientserver,p=?", "not Base64"),
        (b"c=biws,r=clientserver,p=AAAA", "wrong user name or password"),
        (b"c=biws,r=clientserver,p=" + base64.b64encode(bytes(32)), "wrong user name or password"),
    ],
)
def test_the_server_refuses_a_final_message_without_the_proof(message, reason):
    there = server()
    there.respond(CLIENT_FIRST)
    with pytest.raises(ScramError, match=reason):
        there.respond(message)


@pytest.mark.parametrize(
    ("server_first", "reason"),
    [
        (b"r=clientserver,s=AAAA", "server-first"),
        (b"r=other,s=AAAA,i=4096", "nonce"),
        (b"r=client,s=AAAA,i=4096", "nonce"),
        (b"r=clientserver,s=AAAA,i=1", "iterations"),
        (b"r=clientserver,s=AAAA,i=99999999999999", "iterations"),
        (b"r=clientserver,s=AAAA,i=000000409600", "iterations"),
    ],
)
def test_the_client_refuses_a_server_that_could_learn_the_password(server_first, reason):
    with pytest.raises(ScramError, match=reason):
        ScramClient(SHA_256, "alice", "secret", nonce="client").final(server_first)


def test_the_client_refuses_a_server_that_does_not_know_the_user():
    client = ScramClient(SHA_256, "alice", "secret", nonce="client")
    client.final(server().respond(client.first()))
    with pytest.raises(ScramError, match="did not prove"):
        client.check(b"v=" + base64.b64encode(bytes(32)))


@given(first=st.binary(max_size=60) | st.binary(max_size=30).map(CLIENT_FIRST.__add__), final=st.binary(max_size=60))
def test_any_bytes_are_refused_or_answered(first, final):
    there = server()
    try:
        there.respond(first)
        there.respond(b"c=biws,r=" + final)
    except ScramError:
        pass
    assert there.user is None
