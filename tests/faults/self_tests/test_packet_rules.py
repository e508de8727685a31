"""The rules for the kernel, word for word: every table is replaced atomically, and nothing remains after healing."""

from tests.faults.harness.network.packet_rules import Weather, connections, receive_rules, speed

ADDRESSES = {1: "10.0.0.1", 2: "10.0.0.2", 3: "10.0.0.3"}


def rules(weather: Weather, node_id: int) -> list[str]:
    return [line for line in receive_rules(weather, node_id, ADDRESSES).splitlines() if line.endswith("drop")]


def test_rules_without_faults_drop_nothing_and_remove_the_bucket():
    assert rules(Weather(), 1) == []
    assert speed(Weather()) == ["qdisc", "del", "dev", "peers", "root"]


def test_a_table_replaces_the_one_before_in_one_step():
    lines = receive_rules(Weather(loss=0.1), 1, ADDRESSES).splitlines()
    assert lines[:3] == ["table ip faults", "delete table ip faults", "table ip faults {"]


def test_only_the_target_of_a_blocked_direction_drops_packets():
    weather = Weather(blocked=frozenset({(1, 2), (3, 2), (2, 3)}))
    assert rules(weather, 1) == []
    assert rules(weather, 2) == ['iifname "peers" ip saddr { 10.0.0.1, 10.0.0.3 } drop']
    assert rules(weather, 3) == ['iifname "peers" ip saddr { 10.0.0.2 } drop']


def test_a_share_of_what_peers_send_is_lost_never_what_clients_do():
    (rule,) = rules(Weather(loss=0.3), 1)
    assert rule.startswith('iifname "peers" ')
    assert rule.endswith("numgen random mod 10000 <= 2999 drop")
    assert rules(Weather(loss=1.0), 1)[0].endswith("<= 9999 drop")


def test_without_a_rate_a_full_queue_adds_the_delay():
    queue = speed(Weather(delay_s=0.1))
    queue_bytes, bits = int(queue[queue.index("limit") + 1]), int(queue[queue.index("rate") + 1].removesuffix("bit"))
    assert round(8 * queue_bytes / bits, 3) == 0.1


def test_with_a_rate_the_queue_is_as_long_as_the_delay():
    queue = speed(Weather(delay_s=0.3, bytes_per_s=500_000))
    assert queue[queue.index("rate") + 1] == "4000000bit"
    assert queue[queue.index("limit") + 1] == "150000"


def test_connections_are_named_by_the_end_that_was_opened():
    assert (
        " ".join(connections([90, 80], port_of="dport", other="10.0.0.2"))
        == "dst 10.0.0.2 and ( dport = :80 or dport = :90 )"
    )


def test_a_blocked_port_is_blocked_at_its_own_node_and_only_for_the_named_sender():
    weather = Weather(blocked_ports=frozenset({(1, 2, 9092)}))
    assert rules(weather, 1) == []
    assert rules(weather, 2) == ['iifname "peers" ip saddr 10.0.0.1 tcp dport 9092 drop']
