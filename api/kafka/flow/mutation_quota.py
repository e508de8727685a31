"""Applies the quota on creating and deleting partitions to one request (KIP-599).

A client that has used up its quota is refused with THROTTLING_QUOTA_EXCEEDED. A request is never refused if its version
does not know that code, or if it is a Metadata request that creates topics. Its client is throttled afterwards instead.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from api.kafka.flow.throttle import Throttle
from broker.access.identity import Identity
from broker.access.quota_usage import AboveQuotaError, quota_client
from metadata.access.client_quotas import QuotaKey
from wire.messages.headers import RequestHeader


class MutationQuota:
    def __init__(
        self, throttle: Throttle, identity: Identity, header: RequestHeader, *, refuses_since: int | None
    ) -> None:
        """`refuses_since` is the API's first version that knows THROTTLING_QUOTA_EXCEEDED, or None if none does."""
        self._throttle = throttle
        self._client = quota_client(identity, header.client_id)
        self._refuses = refuses_since is not None and header.api_version >= refuses_since

    @contextmanager
    def changing(self, partitions: int) -> Iterator[None]:
        """Charge the client for the partitions that the `with` block creates or deletes.

        Raise AboveQuotaError before the block runs if the request must be refused.
        """
        throttle = self._throttle
        usage = throttle.usage
        if not usage.is_active or throttle.is_exempt:
            yield
            return
        try:
            with usage.changing_partitions(self._client, partitions, refuses=self._refuses):
                yield
        except AboveQuotaError as error:
            throttle.wait(error.wait_ms)
            raise
        if not self._refuses:
            throttle.wait(usage.excess_ms(QuotaKey.CONTROLLER_MUTATION_RATE, self._client))
