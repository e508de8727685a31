"""The listener's periodic check, which also ends revoked logins, outlasts a bug."""

from tests.waiting import until


async def test_a_connection_whose_check_fails_is_closed_and_the_others_are_still_checked(cluster, monkeypatch):
    listener, checked, errors = cluster.nodes[0].listener, [], []

    class Watched:
        """Stands for a connection, whose class can't be patched when it is compiled."""

        def check_deadlines(self, _now_s):
            checked.append(self)
            if self is failing:
                raise ValueError

        def abort(self):
            listener._on_connection_lost(self)

    monkeypatch.setattr("api.kafka.listener.CHECK_S", 0.01)
    monkeypatch.setattr(listener._context.node.tasks, "on_client_bug", errors.append)
    failing, healthy = Watched(), Watched()
    listener._on_connection_open(failing)
    listener._on_connection_open(healthy)
    await until(lambda: checked.count(healthy) >= 2)
    assert (list(listener._connections), [type(error) for error in errors]) == ([healthy], [ValueError])
    healthy.abort()
