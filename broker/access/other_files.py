"""What the other nodes have stated of their access settings, parsed once for each change (S35)."""

from collections.abc import Callable, Mapping

from metadata.access.file_access import (
    AccessFile,
    AclSettings,
    access_files,
    acl_settings,
    nodes_with_authorizer,
    shared_issuers,
)
from metadata.image import Image


class OtherFiles:
    """A node's own statement in the image is left out, because it may come from the file of an earlier start."""

    def __init__(self, node_id: int, own: AccessFile, image: Callable[[], Image]) -> None:
        self._node_id = node_id
        self._own = own
        self._image = image
        self._statements: Mapping[int, Mapping[str, str]] = {}
        self._acl_settings: tuple[AclSettings, ...] = ()
        self._authorizer_ids: tuple[int, ...] = ()
        self._issuers: frozenset[str] = frozenset()

    def acl_settings(self) -> tuple[AclSettings, ...]:
        self._refresh()
        return self._acl_settings

    def authorizer_ids(self) -> tuple[int, ...]:
        """Return the ids of the other nodes that have the authorizer."""
        self._refresh()
        return self._authorizer_ids

    def issuers(self) -> frozenset[str]:
        """Return the issuers of the nodes that check tokens with the same keys as this node."""
        self._refresh()
        return self._issuers

    def _refresh(self) -> None:
        statements = self._image().file_defaults
        if statements is self._statements:
            return
        self._statements = statements
        files = access_files(statements)
        files.pop(self._node_id, None)
        self._acl_settings = tuple(map(acl_settings, files.values()))
        self._authorizer_ids = tuple(nodes_with_authorizer(files))
        self._issuers = shared_issuers(self._own, files.values())
