"""The access settings that a node states, those that it then uses, and how a difference is shown (S35)."""

import itertools

import msgspec
import pytest
from msgspec import structs
from structlog.testing import capture_logs

from broker.access.authorizer import Authorizer
from broker.access.other_files import OtherFiles
from broker.configuration.stated_access import digest, stated_access
from broker.health.differing_access import access_notices
from cli.node_settings.access_settings import copied_access
from metadata.access.access_state import AccessControl, AccessState
from metadata.access.acl_set import AclSet
from metadata.access.acls import Acl, AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType
from metadata.access.file_access import acl_settings, acl_settings_in_force, as_statement
from metadata.image import Configs
from tests.broker.configuration.setting_classes import ACCESS, SECURE
from tests.broker.configuration.stated_files import config_of, image_of

ON = "authorizer.class.name=any"
EVERYONE = "allow.everyone.if.no.acl.found=true"
KEYS = "sasl.oauthbearer.jwks.endpoint.url="
ISSUER = "sasl.oauthbearer.expected.issuer="
ORDERS = ResourcePattern(ResourceType.TOPIC, PatternType.LITERAL, "orders")
ALICE_WRITES = Acl(ORDERS, AclEntry("User:alice", "*", Operation.WRITE, Permission.ALLOW))
WITH_ACL = AccessState(acls=AclSet([ALICE_WRITES]))
STORED = structs.replace(WITH_ACL, control=AccessControl.ON)


def stated(*lines):
    return stated_access(config_of(*lines))


def cluster_of(*files, state=WITH_ACL):
    """A file of None is that of a running node of release 0.11.0."""
    image = image_of(*[()] * len(files))
    statements = dict(image.file_defaults)
    for node_id, file in enumerate(files, start=1):
        if file is not None:
            statements[node_id] = statements[node_id] | as_statement(stated(*file))
    return structs.replace(image, file_defaults=statements, access=state)


def others_of(own, *others):
    """The image still has the statement of node 1's former file, which must not count."""
    former = (ON, "super.users=User:former", f"{KEYS}https://idp/keys", f"{ISSUER}former")
    image = cluster_of(former, *others)
    return OtherFiles(1, stated(*own), lambda: image)


def in_force(own, *others, state=WITH_ACL):
    return acl_settings_in_force(acl_settings(stated(*own)), others_of(own, *others).acl_settings(), state)


def notices(*files, state=WITH_ACL):
    found = list(access_notices(cluster_of(*files, state=state)))
    assert not any(finding.is_reason for finding in found), "a rolling restart waits for a healthy cluster"
    return [finding.text for finding in found]


@pytest.mark.parametrize(
    ("others", "state", "is_borrowed"),
    [
        ([(ON,), ()], WITH_ACL, True),
        ([(ON,), None], AccessState(users={"alice": ()}), True),
        ([(ON,), (ON,)], AccessState(), False),
        ([(), None], WITH_ACL, False),
        *(([(ON,), (ON,)], structs.replace(WITH_ACL, control=mode), False) for mode in AccessControl),
    ],
)
def test_the_authorizer_is_borrowed_only_with_a_user_or_acl_and_no_stored_mode(others, state, is_borrowed):
    assert in_force((), *others, state=state).has_authorizer == is_borrowed


def test_a_borrowing_node_has_its_own_super_users_and_those_common_to_the_nodes_with_the_authorizer():
    others = (ON, "super.users=User:a;User:b"), (ON, "super.users=User:c;User:a"), ("super.users=User:d",)
    assert in_force(("super.users=User:own",), *others).super_users == {"User:a", "User:own"}
    assert in_force((ON, "super.users=User:own"), *others).super_users == {"User:own"}
    assert in_force(("super.users=User:own",), *others, state=STORED).super_users == {"User:own"}


@pytest.mark.parametrize(
    ("files", "state", "holds"),
    [
        ([(ON, EVERYONE), (ON,), (ON,)], WITH_ACL, False),
        ([(ON, EVERYONE), (ON,), ()], WITH_ACL, True),
        ([(ON, EVERYONE), (ON,), ()], STORED, False),
        ([(ON, EVERYONE), None, None], STORED, True),
        ([(ON,), (ON, EVERYONE), (ON, EVERYONE)], WITH_ACL, False),
        ([(), (ON, EVERYONE), (ON,)], WITH_ACL, True),
        ([(), (ON, EVERYONE), (ON, EVERYONE)], STORED, False),
        ([(EVERYONE,), (ON,), (EVERYONE,)], WITH_ACL, False),
        ([(EVERYONE,), (ON,), (EVERYONE,)], STORED, True),
    ],
)
def test_allow_everyone_needs_half_of_the_files_that_count(files, state, holds):
    assert in_force(*files, state=state).allows_everyone == holds


def test_only_the_issuers_of_nodes_with_the_same_keys_are_borrowed():
    same = f"{KEYS}https://idp/keys"
    foreign = (f"{KEYS}https://other/keys", f"{ISSUER}other")
    assert others_of((same,), (same, f"{ISSUER}a"), (same,), foreign, None).issuers() == {"a"}
    assert others_of((same,), (same, f"{ISSUER}a"), (same, f"{ISSUER}b")).issuers() == {"a", "b"}
    assert others_of((same,), foreign).issuers() == set()


@pytest.mark.parametrize(("key", "value"), ACCESS.items())
def test_a_difference_in_any_access_setting_is_named(key, value):
    name = "listeners" if key == "listener.security.protocol.map" else key
    found = notices(SECURE, SECURE, (*SECURE, f"{key}={value}"), state=STORED)
    (notice,) = (text for text in found if f"differ in {name} (" in text)
    assert " on nodes 1 and 2; " in notice
    assert " on node 3)" in notice


@pytest.mark.parametrize(
    "key",
    [
        "sasl.enabled.mechanisms",
        "connections.max.reauth.ms",
        "plain.connections.max.reauth.ms",
        "ssl.client.auth",
        "ssl.principal.mapping.rules",
        "ssl.enabled.protocols",
        "ssl.cipher.suites",
    ],
)
def test_a_difference_in_one_listeners_setting_is_named(key):
    name = key.removeprefix("plain.")
    (notice,) = notices(SECURE, (*SECURE, f"listener.name.users.{key}={ACCESS[name]}"), state=STORED)
    assert f"{name} (one value on node 1; another value on node 2)" in notice


def test_spellings_addresses_paths_and_secrets_do_not_change_a_statement():
    first = (ON, "super.users=User:a;User:b", "sasl.oauthbearer.expected.audience=x,y")
    second = (
        "authorizer.class.name=kafka.security.authorizer.AclAuthorizer",
        "super.users=User:b; User:a;",
        "sasl.oauthbearer.expected.audience=y, x",
        "sasl.oauthbearer.sub.claim.name=sub",
        "allow.everyone.if.no.acl.found=FALSE",
        "ssl.principal.mapping.rules=DEFAULT",
        "listeners=USERS://localhost:2,SSL://localhost:1",
        "http.allowed.hosts=kafka2.example.com",
        f"kafka.ssl.key={__file__}",
        "ssl.key.password=secret",
        f"{KEYS}https://user:secret@idp/keys?key=secret",
    )
    assert stated(*SECURE, *first) == stated(*SECURE, *second)


def test_a_digest_stays_the_same_in_all_releases():
    assert digest(None) == "sha256-74234e98afe7498f"  # printf null | sha256sum


def test_an_overlong_list_of_super_users_still_fits_a_heartbeat():
    file = stated("super.users=" + ";".join(f"User:{number}" for number in range(5000)))
    assert msgspec.convert(as_statement(file), Configs)
    assert acl_settings(file).super_users == set()


def test_a_followed_file_is_named_while_its_node_is_down():
    image = cluster_of((), (), (ON,))
    image = structs.replace(image, brokers={**image.brokers, 3: structs.replace(image.brokers[3], fenced=True)})
    (notice,) = access_notices(image)
    assert (
        "(not set on nodes 1 and 2; set on node 3), and the others enforce ACLs by the file of node 3 (down"
        in notice.text
    )


def test_unenforced_acls_are_reported_unless_that_was_chosen_or_is_unknown():
    (notice,) = notices((), ())
    assert "the cluster has ACLs, but no node enforces them" in notice
    assert notices((), (), state=structs.replace(WITH_ACL, control=AccessControl.OFF)) == []
    assert notices((), (), state=AccessState()) == []
    assert notices((ON,), (ON,), None) == []
    assert notices(None, None) == []


def test_a_new_node_that_has_stated_nothing_yet_is_not_taken_for_an_older_release():
    image = cluster_of((), (), ())
    image = structs.replace(image, file_defaults={node_id: image.file_defaults[node_id] for node_id in (1, 2)})
    assert list(access_notices(image)) == []


def test_a_node_logs_whose_authorizer_it_begins_and_ends_to_borrow():
    image = cluster_of((), (), ())
    others = OtherFiles(1, stated(), lambda: image)
    authorizer = Authorizer(
        lambda: image.access, audit=None, other_files=others.acl_settings, authorizer_ids=others.authorizer_ids
    )
    steps = [
        (cluster_of((), (), (ON,), state=AccessState()), []),
        (cluster_of((), (), (ON,)), [("authorizer borrowed", [3])]),
        (cluster_of((), (), (ON,)), []),
        (cluster_of((), (ON,), (ON,)), [("authorizer borrowed", [2, 3])]),
        (cluster_of((), (ON,), (ON,), state=STORED), [("authorizer no longer borrowed", [2, 3])]),
        (cluster_of((), (ON,), ()), [("authorizer borrowed", [2])]),
        (cluster_of((), None, ()), [("authorizer no longer borrowed", [2])]),
    ]
    for next_image, expected in steps:
        image = next_image
        with capture_logs() as events:
            authorizer.on_image_change()
        assert [(event["event"], event["from_nodes"]) for event in events] == expected
        assert all("authorizer.class.name" in event["reason"] for event in events)


def test_a_new_node_copies_the_same_access_settings_through_any_node():
    agreed = {
        "sasl.oauthbearer.expected.issuer": "https://idp",
        "sasl.oauthbearer.sub.claim.name": "name",
        "ssl.principal.mapping.rules": "RULE:^CN=(.*)$/$1/",
    }
    common = tuple(itertools.starmap("{}={}".format, agreed.items()))
    files = {
        1: (*common, ON, "super.users=User:a;User:b", "sasl.oauthbearer.expected.audience=x"),
        2: (*common, ON, "super.users=User:a", "sasl.oauthbearer.expected.audience=x"),
        3: (*common, EVERYONE, "super.users=User:c", "sasl.oauthbearer.expected.audience=*"),
    }
    expected = agreed | {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:a",
    }
    statements = {node_id: stated(*file) for node_id, file in files.items()}
    for file in files.values():
        assert copied_access(statements, config_of(*file).stated) == expected


def test_a_statement_looks_up_no_host_name(monkeypatch):
    config = config_of("max.connections.per.ip.overrides=localhost:0")
    expected = stated_access(config)
    monkeypatch.delattr("socket.getaddrinfo")
    assert stated_access(config) == expected
