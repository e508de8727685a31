"""The broker epochs of the brokers that are in service, which a leader looks up for each partition of each fetch."""

from broker.cluster_image import ClusterImage


class ServingEpochs:
    """A cache that each look-up compares with the latest image, so that it is never out of date (S9)."""

    def __init__(self, cluster: ClusterImage) -> None:
        self._cluster = cluster
        self._seen: object = None
        self._epochs: dict[int, int] = {}

    def epoch_of(self, broker_id: int) -> int | None:
        """Return the broker's epoch, or None unless the broker is registered and in service."""
        brokers = self._cluster.image.brokers
        if brokers is not self._seen:
            self._seen = brokers
            self._epochs = {key: broker.epoch for key, broker in brokers.items() if broker.in_service}
        return self._epochs.get(broker_id)
