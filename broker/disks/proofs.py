"""Stores in each log directory the proof of how recent it is, so that a restored backup is noticed (S22).

When the broker registers, the controller compares each proof with its metadata and answers with a verdict. The verdict
stays in the directory until the broker has acted on it. `metadata/directory_proofs.py` defines proofs and verdicts.
Invariants:

- The random id of this process (its incarnation) is on disk in every directory before the process registers. So a
  directory that lacks the registered incarnation is an older copy.
- A verdict is on disk before the broker registers. A crash would otherwise lose the verdict, because the proof looks
  current after the registration.
- Once this process is registered, each directory stores the position of an image before the broker acts on that image.
"""

import contextlib
from collections.abc import Sequence
from uuid import UUID

import msgspec
from msgspec import structs

from broker.event_log import logger
from logstore.log_directory import LogDirectory
from metadata.directory_proofs import INCARNATIONS_MAX, DirectoryProof, position_of
from metadata.directory_trust import DirectoryTrust
from metadata.image import Image
from wire.errors import RefusedError

Key = tuple[UUID, int]

_encoder = msgspec.msgpack.Encoder(uuid_format="bytes")
_decoder = msgspec.msgpack.Decoder(DirectoryProof)


class Proofs:
    """Reads and writes the proofs of all log directories, in the order of `log.dirs`.

    Once the directories are open, use it only on the node's loop.
    """

    def __init__(self, incarnation_id: UUID) -> None:
        self.incarnation_id = incarnation_id
        self.has_registered = False
        """Whether this process was registered at some time."""
        self.once_doubted: set[LogDirectory] = set()
        """The directories whose verdict was not FITS when this process registered."""
        self._proofs: dict[LogDirectory, DirectoryProof] = {}
        self._doubted: dict[LogDirectory, set[Key]] = {}
        """For each directory whose verdict is not FITS, the logs for which `settle` has not been called yet."""
        self._is_closed = False

    def open(self, directory: LogDirectory) -> None:
        """Read a directory's proof, add this process's incarnation id, and sync it. Raise OSError or RefusedError."""
        proof = DirectoryProof(verdict=DirectoryTrust.UNPROVEN if directory.logs else DirectoryTrust.FITS)
        if (content := directory.open_proof()) is not None:
            with contextlib.suppress(msgspec.MsgspecError):
                proof = _decoder.decode(content)
        ids = (*proof.incarnation_ids, self.incarnation_id)
        proof = structs.replace(proof, incarnation_ids=ids[:1] + ids[1:][1 - INCARNATIONS_MAX :])
        directory.store_proof(_encoder.encode(proof), syncs=True)
        self._proofs[directory] = proof

    def close(self) -> None:
        """Write no more proofs. The directories close before the quorum, which may still bring new images."""
        self._is_closed = True

    def give_up(self) -> None:
        """Note durably in all directories that their logs are of a quorum that this node has given up (V14)."""
        for directory, proof in self._proofs.items():
            self._store(directory, structs.replace(proof, is_given_up=True), syncs=True)

    def is_given_up(self, directory: LogDirectory) -> bool:
        return self._proofs[directory].is_given_up

    def start_empty(self, directory: LogDirectory) -> None:
        """Store the proof of a new, empty directory in a directory whose logs have all been set aside."""
        self._store(directory, DirectoryProof(incarnation_ids=(self.incarnation_id,)), syncs=True)

    def all(self) -> tuple[DirectoryProof, ...]:
        return tuple(self._proofs.values())

    def broker_epoch_of(self, directory: LogDirectory) -> int:
        """Return the broker epoch of the last registration that the directory is known to have been in, or -1."""
        return self._proofs[directory].broker_epoch

    def on_verdicts(self, verdicts: Sequence[DirectoryTrust]) -> None:
        """Store and sync the controller's verdict for each directory, if it is worse than the stored verdict."""
        for (directory, proof), verdict in zip(self._proofs.items(), verdicts, strict=False):
            if verdict > proof.verdict:
                if verdict is DirectoryTrust.STALE:
                    logger().error("log directory is older than its last use, replicas lost", path=directory.path)
                self._store(directory, structs.replace(proof, verdict=verdict), syncs=True)

    @property
    def has_stale(self) -> bool:
        """Whether the controller has judged some directory to be an older copy, such as a backup."""
        return any(proof.verdict is DirectoryTrust.STALE for proof in self._proofs.values())

    def stale_logs(self) -> list[Key]:
        return [
            key
            for directory, proof in self._proofs.items()
            if proof.verdict is DirectoryTrust.STALE
            for key in directory.logs
        ]

    def on_registered(self, broker_epoch: int, image: Image) -> None:
        """Store this process's registration in each directory's proof. `image` must contain that registration.

        The logs of a directory whose verdict is not FITS stay in doubt until `settle`. A verdict of STALE is lowered to
        RECOVERED, because the controller has taken the stale replicas out of the in-sync and eligible replicas.
        """
        self.has_registered = True
        for directory, proof in self._proofs.items():
            if proof.verdict is not DirectoryTrust.FITS:
                self.once_doubted.add(directory)
            verdict = min(proof.verdict, DirectoryTrust.RECOVERED) if directory.logs else DirectoryTrust.FITS
            if verdict is not DirectoryTrust.FITS:
                self._doubted.setdefault(directory, set(directory.logs))
            registered = DirectoryProof(
                incarnation_ids=(self.incarnation_id,),
                broker_epoch=broker_epoch,
                position=position_of(image),
                verdict=verdict,
            )
            self._store(directory, registered, syncs=verdict is not DirectoryTrust.FITS)

    def on_image(self, image: Image) -> None:
        """Store the position of a new image in each directory's proof, once this process has registered."""
        if self.has_registered:
            position = position_of(image)
            for directory, proof in self._proofs.items():
                self._store(directory, structs.replace(proof, position=position), syncs=False)

    def verdict_on(self, key: Key) -> DirectoryTrust:
        """Return the verdict on this log's directory, or FITS if `settle` has been called for the log."""
        return next(
            (self._proofs[directory].verdict for directory, keys in self._doubted.items() if key in keys),
            DirectoryTrust.FITS,
        )

    def settle(self, key: Key) -> None:
        """Note that a log which was in doubt agrees with the cluster or is gone.

        When no log of a directory is in doubt any more, the directory's verdict becomes FITS.
        """
        for directory in [doubted for doubted, keys in self._doubted.items() if key in keys]:
            self._doubted[directory].remove(key)
            if not self._doubted[directory]:
                del self._doubted[directory]
                self._store(
                    directory, structs.replace(self._proofs[directory], verdict=DirectoryTrust.FITS), syncs=False
                )

    def _store(self, directory: LogDirectory, proof: DirectoryProof, *, syncs: bool) -> None:
        self._proofs[directory] = proof
        if self._is_closed:
            return
        with contextlib.suppress(OSError, RefusedError):  # a directory that is offline or full takes no records either
            directory.store_proof(_encoder.encode(proof), syncs=syncs)
