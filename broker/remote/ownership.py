"""Decides whether this cluster owns the store at the node's URL.

The cluster owns the store if the newest checkpoint has a token that the cluster's quorum announced.

Invariant (R3): a node uploads, frees its disk and sweeps only if the cluster owned the store at the node's last check.
So a new cluster, an old copy of the data folders, a changed URL and a folder that is not shared change nothing in a
store, and lose nothing. `voter_locations.py` keeps out a copy of the cluster that has the newest token (R6).
"""

import asyncio
import shlex
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from archive.checkpoints import CheckpointHead, checkpoint_numbers, read_checkpoint_head
from archive.store import DamagedFileError, Store, StoreError
from broker.errors import OutcomeUnknownError
from broker.event_log import logger
from broker.location.node_location import Placement
from broker.remote.context import RemoteContext
from broker.remote.voter_locations import VoterLocations
from metadata.remote.remote_changes import SeeStore
from metadata.remote.remote_state import CheckpointToken
from runtime.background.backoff import Backoff, wait_for_event
from wire.errors import RefusedError

POLL_INTERVAL_S: Final = 10.0
RETRY_FIRST_S: Final = 0.1
RETRY_MAX_S: Final = 3.0
CHECK_TIMEOUT_S: Final = 20.0
DOUBT_S: Final = 2.0
"""How long the node must fail to confirm its ownership before it reports a trouble.

A short mismatch is normal, because a checkpoint and its token reach a node at different times.
"""


class Ownership:
    def __init__(self, context: RemoteContext, *, on_owned: Callable[[], None]) -> None:
        self.newest: CheckpointHead | None = None
        """The head of the store's newest checkpoint at the last successful check, or None if there was none."""
        self.locations = VoterLocations(context.node)
        self._context = context
        self._on_owned = on_owned
        self._store: Store | None = None
        self._failure: str | None = "the node has not looked at it yet"
        self._doubted_since_s: float | None = None
        self._was_owner = False
        self._checking = asyncio.Lock()
        self._is_due = asyncio.Event()
        self._logged: str | None = None

    @property
    def store(self) -> Store:
        """The cluster's store, which is opened at the first use.

        Raises StoreError if it has no URL or can't be opened.
        """
        if self._store is None:
            if not (url := self._context.node.config.remote.url):
                raise StoreError("remote.storage.url is not set: give every node the same one")
            self._store = self._context.node.machine.open_store(url)
        return self._store

    @property
    def token(self) -> CheckpointToken | None:
        newest = self.newest
        if newest is None or newest.token is None:
            return None
        return CheckpointToken(number=newest.number, token=newest.token)

    @property
    def is_owner(self) -> bool:
        """Whether this node may upload, delete in the store and free its disks."""
        return self.has_token and self.locations.placement is Placement.SAME

    @property
    def has_token(self) -> bool:
        """Whether the last check succeeded, and the metadata has the token of the store's newest checkpoint.

        That alone does not make this cluster the owner, because a copy of the cluster may have the token too.
        """
        remote = self._context.image.remote
        token = self.token
        return self._failure is None and token is not None and token in (remote.checkpoint, remote.announced)

    async def find_newest_checkpoint(self) -> None:
        """Look for the store's newest checkpoint, which decides `is_owner` until the next check. Raises StoreError."""
        async with self._checking:
            if self.locations.placement is not Placement.SAME:
                await self.locations.check()
            try:
                await self._read_newest()
            except StoreError as error:
                self._failure = str(error)
                raise
            self._failure = None

    async def _read_newest(self) -> None:
        store = self.store
        try:
            async with asyncio.timeout(CHECK_TIMEOUT_S):
                numbers = await checkpoint_numbers(store)
                if not numbers:
                    self.newest = None
                elif not (self.newest is not None and self.newest.number == numbers[-1] and self.has_token):
                    self.newest = await read_checkpoint_head(store, numbers[-1])
        except TimeoutError:
            raise StoreError(f"{store.url} does not respond within {CHECK_TIMEOUT_S:g} s") from None
        except DamagedFileError as error:
            advice = "Put an intact copy of that file back"
            if len(numbers) > 1:  # a take-over needs an earlier checkpoint
                advice += f", or delete the file and run `kraft restore {shlex.quote(store.url)} --take-over`"
            raise DamagedFileError(f"{error}. {advice}") from None

    async def confirm(self) -> bool:
        """Check the store again, and return whether this cluster owns it. Return False if the store fails."""
        with suppress(StoreError):
            await self.find_newest_checkpoint()
        return self.is_owner

    def check_soon(self) -> None:
        self._is_due.set()

    async def run(self, is_used: Callable[[], bool]) -> None:
        """Check the ownership regularly, and report the result to the quorum, until the task is cancelled."""
        backoff = Backoff(RETRY_FIRST_S, RETRY_MAX_S)
        while True:
            if not is_used():
                await wait_for_event(self._is_due, None)
                continue
            if self.locations.placement is Placement.SAME:
                await self.locations.check()  # the voters of a node that stays may be replaced by copies
            if await self.confirm():
                self._doubted_since_s = None
                self._was_owner = True
                backoff.reset()
                self._on_owned()
            elif self._doubted_since_s is None:
                self._doubted_since_s = self._context.now_s
            self._log_change()
            if await self._report() and self.is_owner:
                await wait_for_event(self._is_due, POLL_INTERVAL_S)
            else:
                await wait_for_event(self._is_due, backoff.take_s())

    async def _report(self) -> bool:
        """Report to the quorum whether this broker sees the cluster's store, if the image says otherwise.

        A store that only fails is not reported as unseen, because it may still be the right store. Return False if the
        report has failed and must be repeated.
        """
        context = self._context
        sees = self.is_owner
        has_result = self._failure is None or self._store is None
        is_known = sees == (context.node.broker_id in context.image.remote.brokers_with_same_store)
        if is_known or not (sees or (has_result and self.trouble)):
            return True
        try:
            await context.commit(SeeStore(broker_id=context.node.broker_id, sees=sees))
        except (RefusedError, OutcomeUnknownError):
            return False
        return True

    def _log_change(self) -> None:
        if (trouble := self.trouble) != self._logged:
            self._logged = trouble
            if trouble is None:
                logger().warning("store in use again", url=self.store.url)
            else:
                logger().error("store not in use", reason=trouble)

    @property
    def is_unchecked(self) -> bool:
        """Whether this process has never found the store to be the cluster's, and has no `trouble` to report yet."""
        return not self._was_owner and self.trouble is None

    @property
    def trouble(self) -> str | None:
        """The `obstacle`, once the node has been unable to use the store for `DOUBT_S`. None before that."""
        since_s = self._doubted_since_s
        return None if since_s is None or self._context.now_s - since_s < DOUBT_S else self.obstacle

    @property
    def obstacle(self) -> str | None:
        """A message that says why the node can't use the store and what to do, or None if the node can use it."""
        if self._failure is not None or self.is_owner:
            return self._failure
        # `kraft cluster confirm` helps only if the cluster has the store's token, or could claim an empty store. In any
        # other case, the advice about the store is the advice that helps.
        is_usable = self.has_token or (self.newest is None and not self._context.image.remote.has_records)
        misplaced = self.locations.obstacle(self.store.url) if is_usable else None
        return misplaced or self._token_obstacle()

    def _token_obstacle(self) -> str:
        image = self._context.image
        url = self.store.url
        newest = self.newest
        if newest is None and not image.remote.has_records:
            return f"{url} has no checkpoint of the controller yet: check that all nodes share the same remote storage"
        if newest is None:
            return (
                f"{url} is empty, although the cluster has stored records: check remote.storage.url, and that all "
                "nodes share the folder. If the remote storage is lost, switch remote.storage.enable off for all "
                "topics, then on"
            )
        if newest.token is None:
            return f"{url} is a backup, not a cluster's remote storage: give remote.storage.url another place"
        take_over = f"`kraft restore {shlex.quote(url)} --take-over`"
        if newest.cluster_id != image.cluster_id:
            advice = f"give remote.storage.url another place, or run {take_over} if this cluster replaces that one"
            if image.cluster_id in newest.former_cluster_ids:
                advice = (
                    "it was taken from this cluster. If that was a rehearsal, stop it and run "
                    f"`kraft restore {shlex.quote(url)} --take-over --after-rehearsal`. If that cluster has replaced "
                    f"this one and is lost now, run {take_over}"
                )
            return f"{url} belongs to cluster {newest.cluster_id}: {advice}"
        return (
            f"checkpoint {newest.number} in {url} is unknown to this cluster's metadata, which is older or a copy: "
            f"unless another copy of the cluster still runs, run {take_over}"
        )
