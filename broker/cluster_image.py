"""This node's state machine for metadata: the quorum's thread applies commands, and the node's loop observes images.

The loop observes each new image with the delta since the previous image that it observed. The node stops if it meets
metadata in the format of another release (`ForeignMetadataError`), or a command that can't be applied.

Invariants: the loop observes images in the order of the log. It observes the image of an index before it gets the
answer to a proposal at that index, or to a wait for that index.
"""

import threading
from collections.abc import Callable

from broker.configuration.config_values import ConfigError
from broker.errors import ForeignMetadataError
from kraft.errors import OtherHistoryError
from metadata import codec
from metadata.access.file_access import access_files
from metadata.applying.apply import apply
from metadata.delta import Delta
from metadata.directory_proofs import has_passed, position_of
from metadata.image import LATEST_METADATA_VERSION, Image

OnImage = Callable[[Image, Delta], None]


class ClusterImage:
    """A state machine for `kraft` whose state is the image; `post` runs a callable on the node's loop."""

    def __init__(
        self,
        cluster_id: str,
        *,
        post: Callable[[Callable[[], None]], object],
        on_bug: Callable[[BaseException], None],
    ) -> None:
        """`on_bug` is called on the loop if an observer raises: the node must stop, since it missed a change."""
        self.image = Image.empty(cluster_id)
        """The latest image that the loop has observed."""
        self.on_advance: Callable[[Image], None] = lambda _: None
        """Called on the loop with each new image, before the observers and also if its delta is empty."""
        self.recovery_index = 0
        """The last entry that changed who may do what. A node that restarts alone must not have forgotten it (S35)."""
        self._post = post
        self._on_bug = on_bug
        self._observers: list[OnImage] = []
        self._applied = self.image
        self._lock = threading.Lock()
        self._unobserved: Delta | None = None

    @property
    def applied(self) -> Image:
        """The latest image of the quorum's thread, which the loop observes in its next iteration at the latest."""
        return self._applied

    def observe(self, observer: OnImage) -> None:
        """Call `observer` on the loop with each new image and its delta."""
        self._observers.append(observer)

    def apply(self, index: int, command: bytes) -> object:
        """Apply a committed command and return its answer. Runs on the quorum's thread."""
        try:
            proposal = codec.decode_proposal(command)
        except codec.MalformedMetadataError as error:  # the checksum is right: another version wrote it
            raise ForeignMetadataError.of_unreadable(f"entry {index}: {error}") from None
        applied = apply(self._applied, index, proposal)
        if (version := applied.image.cluster_metadata_version) > LATEST_METADATA_VERSION:
            # This release might read the next entries, but apply them differently from the other nodes.
            raise ForeignMetadataError.of_later_version(version)
        if _changes_access(self._applied, applied.image):
            self.recovery_index = index
        self._publish(applied.image, applied.delta)
        return applied.answer

    def snapshot(self) -> bytes:
        """Encode the image. Runs on the quorum's thread."""
        return codec.encode_snapshot(self._applied)

    def restore(self, index: int, snapshot: bytes) -> None:
        """Replace the image by a snapshot. Runs on the quorum's thread."""
        try:
            image = codec.decode_snapshot(snapshot)
        except codec.LaterVersionError as error:
            raise ForeignMetadataError.of_later_version(error.version) from None
        except codec.MalformedMetadataError as error:
            raise ForeignMetadataError.of_unreadable(f"snapshot {index}: {error}") from None
        if image.cluster_id != self._applied.cluster_id:
            raise ConfigError(
                f"the metadata is that of cluster {image.cluster_id}, but this node belongs to "
                f"{self._applied.cluster_id}: put this node's own metadata directory back"
            )
        assert image.applied_index <= index, (image.applied_index, index)
        if not has_passed(image, position_of(self._applied)):
            raise OtherHistoryError("the quorum's snapshot does not continue what this node has applied")
        self._publish(image, Delta.between(self._applied, image))

    def _publish(self, image: Image, delta: Delta) -> None:
        with self._lock:
            self._applied = image
            # If the loop has not yet observed the previous image, it gets only this image, with the merged deltas.
            first = self._unobserved is None
            self._unobserved = delta if self._unobserved is None else self._unobserved.merge(delta)
        if first:
            self._post(self._notify_observers)

    def _notify_observers(self) -> None:
        with self._lock:
            image = self._applied
            delta = self._unobserved
            self._unobserved = None
        assert delta is not None
        self.image = image
        try:
            self.on_advance(image)
            if not delta.is_empty:
                for observer in self._observers:
                    observer(image, delta)
        except Exception as error:  # noqa: BLE001 - whatever the reason, this node no longer follows the metadata
            self._on_bug(error)


def _changes_access(before: Image, after: Image) -> bool:
    """Whether the users, the ACLs, the mode of access control or a node's access settings have changed."""
    old = before.access
    new = after.access
    if (old.control, old.users, old.acls) != (new.control, new.users, new.acls):
        return True
    if before.file_defaults is after.file_defaults:
        return False
    return access_files(before.file_defaults) != access_files(after.file_defaults)
