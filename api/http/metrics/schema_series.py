"""Metrics of the schema registry. Only the registry's coordinator reports its subjects, versions and size."""

from __future__ import annotations

from typing import TYPE_CHECKING

from api.http.metrics.exposition import Family

if TYPE_CHECKING:
    from broker.node import Node


def schema_families(node: Node) -> list[Family]:
    client = node.schemas
    host = node.coordinators.schema_host
    ended_count = sum(worker.ended_count for worker in (client.converter, client.validator, host.worker))
    subjects = Family("kraft_schema_subjects")
    versions = Family("kraft_schema_versions")
    stored = Family("kraft_schema_stored_bytes")
    if (registry := host.registry) is not None:
        subjects.add(registry.subjects_count)
        versions.add(registry.versions_count)
        stored.add(registry.size_bytes)
    refused = Family("kraft_schema_registrations_refused_total")
    invalid = Family("kraft_schema_invalid_records_total")
    ended = Family("kraft_schema_jobs_stopped_total")
    return [
        *(subjects, versions, stored),
        refused.add(client.counts["refused_registrations"]),
        invalid.add(client.counts["invalid_records"]),
        ended.add(ended_count),
    ]
