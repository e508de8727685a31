"""Declares the routes for the cluster's store, which holds the records of tiered storage."""

from typing import Final

from api.http.access.needs import ALTER_CLUSTER
from api.http.cluster import remote_storage
from api.http.routing.path_templates import CLUSTER
from api.http.routing.route import Route, SecondCopy

_NEWEST: Final = {"checkpoint": 12, "token": "0b0c7a3e-5d0e-4f55-9d3f-3f1c1d2b7a10"}
_CONFLICT: Final = "the node has another store or none, the store has a newer checkpoint, or it is this cluster's"


def routes() -> list[Route]:
    return [
        Route(
            "POST",
            CLUSTER + "/remote-storage/checkpoints",
            remote_storage.post_checkpoint,
            needs=ALTER_CLUSTER,
            name="createKraftCheckpoint",
            second_copy=SecondCopy.HARMLESS,
            summary="Write a checkpoint to the cluster's store now.",
            about="The checkpoint covers every committed record of the stored topics, except in `stale_partitions`.",
            answers={200: remote_storage.CheckpointData},
            errors={409: "no topic is stored"},
        ),
        Route(
            "POST",
            CLUSTER + "/remote-storage:confirm",
            remote_storage.post_confirmation,
            needs=ALTER_CLUSTER,
            name="confirmKraftPlaces",
            second_copy=SecondCopy.HARMLESS,
            summary="Confirm that a cluster with moved directories is not a copy, so that it uses its store again.",
            about="Same as `kraft cluster confirm`. If you confirm a copy, it can delete the original's records.",
            answers={200: remote_storage.ConfirmationData},
        ),
        Route(
            "POST",
            CLUSTER + "/remote-storage:adopt",
            remote_storage.post_adoption,
            needs=ALTER_CLUSTER,
            name="adoptKraftStoredTopics",
            second_copy=SecondCopy.HARMLESS,
            summary="Create the uncompacted topics of a lost cluster from its store, without copying records.",
            about="The first step of `kraft restore --take-over`. It changes nothing in the store.",
            body=remote_storage.Adoption,
            example=_NEWEST | {"validate_only": True},
            answers={200: remote_storage.AdoptionData},
            errors={409: f"{_CONFLICT}; or another topic has one of the names"},
        ),
        Route(
            "POST",
            CLUSTER + "/remote-storage:take-over",
            remote_storage.post_take_over,
            needs=ALTER_CLUSTER,
            name="takeOverKraftStore",
            second_copy=SecondCopy.HARMLESS,
            summary="Make this cluster the owner of a lost cluster's store.",
            about="The last step of `kraft restore --take-over`. From then on this cluster writes and deletes there.",
            body=remote_storage.NewestCheckpoint,
            example=_NEWEST,
            answers={200: remote_storage.OwnershipData},
            errors={409: f"{_CONFLICT}; or a stored topic is not restored yet"},
        ),
    ]
