"""The principal of a client's certificate is the one that Kafka would give it, so that its ACLs stay right.

The tables are answers of Java 17 (`X500Principal.getName`) and of Kafka 4.3.1 (`SslPrincipalMapper`).
"""

import pytest

from broker.access.distinguished_name import name_text
from broker.access.principal_mapping import UnmappedCertificateError, parse_rules
from tests.broker.access.der_names import certificate, der_name

DUKE = "CN=duke,OU=ServiceUsers,O=Org,C=US"


# fmt: off
@pytest.mark.parametrize(("parts", "text"), [
    ([[("C", 19, "DE")], [("O", 12, "Example GmbH")], [("CN", 12, "alice")]], "CN=alice,O=Example GmbH,C=DE"),
    (
        [[("CN", 12, "alice")], [("E", 22, "alice@example.com")]],
        "1.2.840.113549.1.9.1=#1611616c696365406578616d706c652e636f6d,CN=alice",
    ),
    ([[("SN", 19, "0042")], [("CN", 12, "alice")]], "CN=alice,2.5.4.5=#130430303432"),
    (
        [[("O", 12, "Example, Inc.")], [("CN", 12, 'Alice "Al" Smith')]],
        r'CN=Alice \"Al\" Smith,O=Example\, Inc.',
    ),
    ([[("CN", 12, r"#42 = <a;b>+c\d")]], r"CN=\#42 \= \<a\;b\>\+c\\d"),
    ([[("OU", 12, " two  spaces ")], [("CN", 12, " ")]], r"CN=\ ,OU=\ two  spaces\ "),
    (
        [[("CN", 12, "alice"), ("UID", 12, "a1")], [("DC", 22, "example")], [("DC", 22, "com")]],
        "DC=com,DC=example,CN=alice+UID=a1",
    ),
    (
        [[("UID", 12, "a1"), ("E", 22, "a@b.c"), ("CN", 12, "alice")]],
        "UID=a1+1.2.840.113549.1.9.1=#16056140622e63+CN=alice",
    ),
    ([[("O", 12, "Bäckerei Müller")], [("CN", 12, "Zoë 日本 😀")]], "CN=Zoë 日本 😀,O=Bäckerei Müller"),
    (
        [[("ST", 19, "Bavaria")], [("L", 19, "Munich")], [("STREET", 19, "Main St. 1")], [("T", 12, "Dr")]],
        "2.5.4.12=#0c024472,STREET=Main St. 1,L=Munich,ST=Bavaria",
    ),
    ([[("CN", 30, "old")]], r"CN=\00o\00l\00d"),
    ([[("CN", 20, "Zoë")]], "CN=Zo\ufffd"),
    ([[("CN", 28, "old")]], "CN=#1c0c0000006f0000006c00000064"),
    ([[("CN", 12, "")]], "CN="),
    ([[("CN", 12, "a\0b\r")]], "CN=a\\00b\\\r"),
    ([], ""),
])
def test_a_subject_is_written_as_java_writes_it(parts, text):
    name = der_name(*parts)
    assert name_text(name) == text
    assert parse_rules("DEFAULT")(certificate(name)) == f"User:{text}"


@pytest.mark.parametrize(("rules", "subject", "name"), [
    ("DEFAULT", DUKE, DUKE),
    ("RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/, DEFAULT", DUKE, "duke"),
    ("RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/, DEFAULT", "CN=eve,O=Org", "CN=eve,O=Org"),
    ("RULE:^CN=(.*?),OU=(.*?),O=(.*?),C=(.*?)$/$1@$2/L", DUKE, "duke@serviceusers"),
    ("RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/U", DUKE, "DUKE"),
    ("RULE:CN=(.*)/$1/", "CN=Zoë", "Zoë"),
    (r"RULE:CN=([^,]+).*/$1@$9 $12 \$1/", DUKE, "duke@$9 duke2 $1"),
    (r"RULE:CN=(?<name>\w+).*/${name}\/x/", DUKE, "duke/x"),
    (r"RULE:^CN=a\/b$/ab/", "CN=a/b", "ab"),
    ("RULE:.*/x/", DUKE, "xx"),
    ("RULE:CN=[].]+(.*)/$1/", "CN=]a", "a"),
    ("", DUKE, None),
    ("RULE:CN=(.*)/$1/", "CN=two\nlines", None),
    ("RULE:CN=(.*)/$1/", "CN=two\rlines", None),
    ("RULE:^CN=never$/x/", DUKE, None),
])
def test_rules_map_a_subject_as_in_kafka(rules, subject, name):
    found = (rule.apply(subject) for rule in parse_rules(rules).rules)
    assert next((one for one in found if one is not None), None) == name


# fmt: on


def test_a_certificate_that_no_rule_maps_has_no_principal():
    with pytest.raises(UnmappedCertificateError, match=r"no rule for CN=alice"):
        parse_rules("RULE:^CN=never$/x/")(certificate(der_name([("CN", 12, "alice")])))


@pytest.mark.parametrize(
    "rules",
    ["default", "RULE:a", "RULE:a/b", "RULE:a/b/X", "RULE:a/b/LU", "RULE:(/x/", "RULE:a/$1/", "RULE:a/$/",
     r"RULE:\p{Lu}+/x/", "RULE:[a-z&&[b]]/x/", "DEFAULT DEFAULT"],
)  # fmt: skip
def test_what_is_no_rule_is_refused(rules):
    with pytest.raises(ValueError):
        parse_rules(rules)
