"""A node repeats only what is declared harmless (P5), and resolves a relative change once (P4)."""

from api.http.routes import routes


def test_every_write_declares_what_a_second_copy_does():
    assert [] == [route.name for route in routes() if route.is_write != (route.second_copy is not None)]
