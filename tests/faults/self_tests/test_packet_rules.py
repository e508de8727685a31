"""The rules for the kernel, word for word: every table is replaced atomically, and nothing remains after healing."""

from tests.faults.harness.network.packet_rules import Weather, connections, receive_rules, speed

ADDRESSES = {1: "10.0.0.1", 2: "10.0.0.2", 3: "10.0.0.3"}


def rules(weather: Weather, node_id: int) -> list[str]:
    return [line for line in receive_rules(weather, node_id, ADDRESSES).splitlines() if line.endswith("drop")]


def test_rules_without_faults_drop_nothing_and_remove_the_bucket():
    assert [] == rules(Weather(), 1)
    assert ["qdisc", "del", "dev", "peers", "root"] == speed(Weather())


def test_a_table_replaces_the_one_before_in_one_step():
    lines = receive_rules(Weather(loss=0.1), 1, ADDRESSES).splitlines()
    assert ["table ip faults", "delete table ip faults", "table ip faults {"] == lines[:3]


def test_only_the_target_of_a_blocked_direction_drops_packets():
    weather = Weather(blocked=frozenset({(1, 2), (3, 2), (2, 3)}))
    assert [] == rules(weather, 1)
    assert ['iifname "peers" ip saddr { 10.0.0.1, 10.0.0.3 } drop'] == rules(weather, 2)
    assert ['iifname "peers" ip saddr { 10.0.0.2 } drop'] == rules(weather, 3)


def test_a_share_of_what_peers_send_is_lost_never_what_clients_do():
    (rule,) = rules(Weather(loss=0.3), 1)
    assert rule.startswith('iifname "peers" ')
    assert rule.endswith("numgen random mod 10000 <= 2999 drop")
    assert rules(Weather(loss=1.0), 1)[0].endswith("<= 9999 drop")


def test_without_a_rate_a_full_queue_adds_the_delay():
    queue = speed(Weather(delay_s=0.1))
    queue_bytes, bits = int(queue[queue.index("limit") + 1]), int(queue[queue.index("rate") + 1].removesuffix("bit"))
    assert 0.1 == round(8 * queue_bytes / bits, 3)


def test_with_a_rate_the_queue_is_as_long_as_the_delay():
    queue = speed(Weather(delay_s=0.3, bytes_per_s=500_000))
    assert "4000000bit" == queue[queue.index("rate") + 1]
    assert "150000" == queue[queue.index("limit") + 1]


def test_connections_are_named_by_the_end_that_was_opened():
    assert "dst 10.0.0.2 and ( dport = :80 or dport = :90 )" == " ".join(
        connections([90, 80], port_of="dport", other="10.0.0.2")
    )


def test_a_blocked_port_is_blocked_at_its_own_node_and_only_for_the_named_sender():
    weather = Weather(blocked_ports=frozenset({(1, 2, 9092)}))
    assert [] == rules(weather, 1)
    assert ['iifname "peers" ip saddr 10.0.0.1 tcp dport 9092 drop'] == rules(weather, 2)
