"""A voter as a pysyncobj Node."""

from pysyncobj.node import Node


class Voter(Node):  # type: ignore[misc]  # pysyncobj has no type hints
    """A node as pysyncobj sees it, which may be an observer too. Two instances are equal if their node ids are.

    The id is a plain attribute for speed. Each tick looks voters up many times, and the library's own `id` is a
    property, which its comparison and hash call too.
    """

    __slots__ = ("id",)
    id: int

    def __init__(self, node_id: int) -> None:
        super().__init__(node_id)
        object.__setattr__(self, "id", node_id)  # the library's own method refuses this name

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Node) and self.id == other.id

    def __hash__(self) -> int:
        return self.id

    def __str__(self) -> str:
        return f"voter {self.id}"
