"""Metrics of the schema registry. Only the registry's coordinator reports its subjects, versions and size."""

from __future__ import annotations

from typing import TYPE_CHECKING

from api.http.metrics.exposition import Family, counter, gauge

if TYPE_CHECKING:
    from broker.node import Node


def schema_families(node: Node) -> list[Family]:
    client, host = node.schemas, node.coordinators.schema_host
    ended_count = sum(worker.ended_count for worker in (client.converter, client.validator, host.worker))
    subjects = gauge("kraft_schema_subjects", "Subjects of the registry, soft-deleted ones too.")
    versions = gauge("kraft_schema_versions", "Versions of all subjects, soft-deleted ones too.")
    stored = gauge("kraft_schema_stored_bytes", "What counts against the registry's limit of bytes.")
    if (registry := host.registry) is not None:
        subjects.add(registry.subjects_count)
        versions.add(registry.versions_count)
        stored.add(registry.size_bytes)
    refused = counter("kraft_schema_registrations_refused_total", "Invalid or incompatible schemas sent to this node.")
    invalid = counter("kraft_schema_invalid_records_total", "Records that a topic's validation has refused here.")
    ended = counter("kraft_schema_jobs_stopped_total", "Schemas and payloads that took too much time or memory.")
    return [
        *(subjects, versions, stored),
        refused.add(client.counts["refused_registrations"]),
        invalid.add(client.counts["invalid_records"]),
        ended.add(ended_count),
    ]
