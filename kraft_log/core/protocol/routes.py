"""A method for each route, which builds its call.

Generated from the routes in api/http/ by `scripts/check --fix`: do not edit.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

from kraft_log.core.protocol.calls import Call, build, has_fixed_start, route, segment

if TYPE_CHECKING:
    from kraft_log import api_types


class Routes:
    """docs/reference/routes.md lists the routes, and /docs of a node describes them."""

    @route
    def abort_hanging_transaction(
        self, topic: str, partition: int, body: api_types.OrphanToAbort
    ) -> Call[api_types.AbortedOrphanData]:
        """Abort a transaction in one partition, if no coordinator knows the transaction.

        Responds with 503 while any coordinator is unreachable, because it may have committed the transaction.
        """
        return build(
            f"POST /v3/clusters/-/topics/{segment(topic)}/partitions/{segment(partition)}/hanging-transactions:abort",
            body=body,
            is_repeatable=False,
            shapes=("topic_name partition_id producer_id",),
        )

    @route
    def abort_transaction(
        self, transactional_id: str, *, start_timestamp: int | None = None
    ) -> Call[api_types.TransactionData]:
        """Abort the ongoing transaction, as its timeout would.

        The state `PrepareAbort` means that the abort is decided, but some markers are not yet written.
        """
        return build(
            f"POST /v3/clusters/-/transactions/{segment(transactional_id)}/abort",
            {"start_timestamp": start_timestamp},
            is_repeatable=False,
            shapes=("kind metadata cluster_id",),
        )

    @route
    def acknowledge_share_group_records(
        self, group: str, body: api_types.AcknowledgeRequest
    ) -> Call[api_types.AcknowledgeResponse]:
        """Accept, release, reject, snooze or give back acquired records, or renew their locks.

        Each receipt has its own outcome. The request is safe to retry, at any node.
        """
        return build(
            f"POST /v3/clusters/-/share-groups/{segment(group)}/records:acknowledge",
            body=body,
            shapes=("successes failures",),
        )

    @route
    def acquire_share_group_records(
        self,
        group: str,
        body: api_types.AcquireRequest,
        *,
        format: Literal["auto", "binary", "json", "schema", "string"] | None = None,
    ) -> Call[api_types.AcquiredRecords]:
        """Lock the next records of a queue for this worker.

        The first acquire creates the group and its dead-letter queue, the topic `dlq.GROUP`. A record that is not
        acknowledged while it is locked goes to another worker.
        """
        return build(
            f"POST /v3/clusters/-/share-groups/{segment(group)}/records:acquire",
            {"format": format},
            body=body,
            is_repeatable=False,
            wait_s=body.get("timeout", 0) / 1000,
            shapes=("records lock_ms last_delivery_waits",),
        )

    @route
    def add_voter(self, broker_id: int) -> Call[api_types.VoterChangeData]:
        """Make a running node a voter.

        This switches off the automatic choice of voters. The request is safe to retry.
        """
        return build(f"PUT /v3/clusters/-/quorum/voters/{segment(broker_id)}", shapes=("kind cluster_id voter_ids",))

    @route
    def adopt_stored_topics(self, body: api_types.Adoption) -> Call[api_types.AdoptionData]:
        """Create the uncompacted topics of a lost cluster from its remote storage, without copying records.

        The first step of `kraft restore --take-over`. It changes nothing in remote storage.
        """
        return build(
            "POST /v3/clusters/-/remote-storage:adopt", body=body, shapes=("kind topics unreadable_partitions",)
        )

    @route
    def assign_consumer_instance(
        self,
        group: str,
        instance: str,
        body: api_types.InstancePartitions,
        *,
        incarnation: str | None = None,
        sequence: int | None = None,
        received: int | None = None,
    ) -> Call[None]:
        """Assign partitions to an instance manually."""
        return build(
            f"POST /consumers/{segment(group)}/instances/{segment(instance)}/assignments",
            {"incarnation": incarnation, "sequence": sequence, "received": received},
            body=body,
            shapes=(),
        )

    @route
    def batch_create_acls(
        self, body: api_types.NewAcls, *, literal: bool | None = None, force: bool | None = None
    ) -> Call[None]:
        """Create several ACLs, up to 10,000.

        They are stored 1,000 at a time: after an error, retry all of them.
        """
        return build("POST /v3/clusters/-/acls:batch", {"literal": literal, "force": force}, body=body, shapes=())

    @route
    def cancel_schedule(self, topic: str, schedule_id: str) -> Call[api_types.Cancellation]:
        """Cancel a schedule, and report whether it was still pending."""
        return build(
            f"DELETE /v3/clusters/-/topics/{segment(topic)}/schedules/{segment(schedule_id)}",
            is_repeatable=False,
            shapes=("is_cancelled",),
        )

    @route
    def cancel_share_group_job(self, group: str, body: api_types.ChosenJob) -> Call[None]:
        """Cancel a delayed or waiting job, which becomes a dead letter.

        The dead letter names the client, and can be retried. It is written when the queue has reached the job.
        """
        return build(f"POST /v3/clusters/-/share-groups/{segment(group)}/jobs:cancel", body=body, shapes=())

    @route
    def cancel_share_group_key(self, group: str, body: api_types.CancelKeyRequest) -> Call[api_types.CancelKeyResponse]:
        """Cancel the delayed and waiting jobs of one key that an ordered queue has reached.

        They become dead letters that name the client.
        """
        return build(
            f"POST /v3/clusters/-/share-groups/{segment(group)}/jobs:cancel-key",
            body=body,
            is_repeatable=False,
            shapes=("cancelled_count running_count unreached_count",),
        )

    @route
    def cancel_share_group_ref(self, group: str, body: api_types.CancelRefRequest) -> Call[api_types.CancelRefResponse]:
        """Cancel the job that a reference names, without a dead letter.

        A scheduled job also needs the permission to write to its topic.
        """
        return build(
            f"POST /v3/clusters/-/share-groups/{segment(group)}/jobs:cancel-ref", body=body, shapes=("result job",)
        )

    @route
    def check_acls(
        self,
        *,
        principal: str,
        operation: str,
        resource_type: str | None = None,
        resource_name: str | None = None,
        host: str | None = None,
    ) -> Call[api_types.AclDecision]:
        """Check whether a user has a permission, and which ACL decides."""
        return build(
            "GET /v3/clusters/-/acls:check",
            {
                "principal": principal,
                "operation": operation,
                "resource_type": resource_type,
                "resource_name": resource_name,
                "host": host,
            },
            shapes=("is_allowed is_allowed_by_acls is_super_user",),
        )

    @route
    def check_compatibility(
        self, subject: str, body: api_types.CheckSchemaRequest, *, verbose: bool | None = None
    ) -> Call[api_types.CompatibilityCheck]:
        """Check whether a schema could be registered."""
        return build(
            f"POST /compatibility/subjects/{segment(subject)}/versions",
            {"verbose": verbose},
            body=body,
            shapes=("is_compatible messages",),
        )

    @route
    def check_compatibility_with_version(
        self, subject: str, version: int | str, body: api_types.CheckSchemaRequest, *, verbose: bool | None = None
    ) -> Call[api_types.CompatibilityCheck]:
        """Check a schema against one version."""
        return build(
            f"POST /compatibility/subjects/{segment(subject)}/versions/{segment(version)}",
            {"verbose": verbose},
            body=body,
            shapes=("is_compatible messages",),
        )

    @route
    def check_lines(
        self, topic: str, *, key: str | None = None, key_header: str | None = None
    ) -> Call[api_types.LinesCheck]:
        """Check the URL of a log shipper. Nothing is stored."""
        return build(
            f"GET /v3/clusters/-/topics/{segment(topic)}/lines",
            {"key": key, "key_header": key_header},
            shapes=("topic_name",),
        )

    @route
    def check_position(self, topic: str, body: api_types.PositionCheck) -> Call[api_types.CheckedPosition]:
        """Check that stored offsets still mean the same records, after a possible restore, recreation or log loss."""
        return build(
            f"POST /v3/clusters/-/topics/{segment(topic)}/positions:check",
            body=body,
            shapes=("loss_mark leader_epochs",),
        )

    @route
    def check_share_group_letter_copy(self, group: str, body: api_types.LetterCopy) -> Call[api_types.CopyCheck]:
        """Check that a record is a true copy of a dead letter's expired job, before you write it again.

        Without `begins_resend`, the route changes nothing.
        """
        return build(
            f"POST /v3/clusters/-/share-groups/{segment(group)}/dead-letters:check-copy", body=body, shapes=("problem",)
        )

    @route
    def check_webhook(
        self, topic: str, *, headers: str | None = None, key_header: str | None = None, params: str | None = None
    ) -> Call[api_types.WebhookCheck]:
        """Check a webhook's URL, as senders do before they accept it. Nothing is stored."""
        return build(
            f"GET /v3/clusters/-/topics/{segment(topic)}/webhook",
            {"headers": headers, "key_header": key_header, "params": params},
            shapes=("topic_name",),
        )

    @route
    def commit_consumer_group_offsets(
        self, group: str, body: api_types.GroupOffsetCommit
    ) -> Call[api_types.ConsumerGroupOffsetDataList]:
        """Commit offsets for a group without members.

        All offsets are committed, or none. A group that does not exist is created.
        """
        return build(
            f"POST /v3/clusters/-/consumer-groups/{segment(group)}/offsets:commit",
            body=body,
            shapes=("kind metadata data",),
        )

    @route
    def commit_consumer_instance_offsets(
        self,
        group: str,
        instance: str,
        body: api_types.InstanceOffsets | None = None,
        *,
        incarnation: str | None = None,
        sequence: int | None = None,
        received: int | None = None,
    ) -> Call[None]:
        """Commit the records that an instance has processed.

        `offset` names the last processed record, so the group continues at the next record, and after -1 at
        offset 0. Without a body, the request commits all records that the instance has returned. For the clients
        of a REST proxy, `http.proxy.dialect` can change the meaning of `offset`, and the dialect `confluent`
        responds with 200 and an empty list.
        """
        return build(
            f"POST /consumers/{segment(group)}/instances/{segment(instance)}/offsets",
            {"incarnation": incarnation, "sequence": sequence, "received": received},
            body=body,
            shapes=(),
        )

    @route
    def commit_named_group_offsets(self, body: api_types.NamedOffsetCommit) -> Call[None]:
        """Like `offsets:commit`, but the body names the group, so the name may be empty or very long."""
        return build("POST /v3/clusters/-/consumer-groups:commit", body=body, shapes=())

    @route
    def compare_replicas(self, topic: str, partition: int) -> Call[api_types.ReplicaComparisonData]:
        """Check whether the in-sync replicas of a partition have the same records.

        Each replica reads its whole log. Repeat the request at the same node while the verdict is `running`. In a
        compacted log, the last value of each key counts.
        """
        return build(
            f"POST /v3/clusters/-/topics/{segment(topic)}/partitions/{segment(partition)}/replicas:compare",
            shapes=("topic_name partition_id verdict",),
        )

    @route
    def confirm_places(self) -> Call[api_types.ConfirmationData]:
        """Confirm that a cluster with moved directories is not a copy, so that it uses remote storage again.

        Same as `kraft cluster confirm`. If you confirm a copy, it can delete the original's records.
        """
        return build("POST /v3/clusters/-/remote-storage:confirm", shapes=("kind had_moved",))

    @route
    def consume_records(
        self,
        topic: str,
        partition: int | Literal["-"],
        body: api_types.ConsumeRequest | None = None,
        *,
        isolation: Literal["read_committed", "read_uncommitted"] | None = None,
        timeout: int | None = None,
        format: Literal["auto", "binary", "decoded", "json", "schema", "string"] | None = None,
        max_value_bytes: int | None = None,
    ) -> Call[api_types.ConsumeResponse]:
        """Read records of several partitions.

        The partition `-` means all partitions. Without a start, reading begins at their ends.
        """
        return build(
            f"POST /v3/clusters/-/topics/{segment(topic)}/partitions/{segment(partition)}/records:consume",
            {"isolation": isolation, "timeout": timeout, "format": format, "max_value_bytes": max_value_bytes},
            body=body,
            wait_s=(timeout or 0) / 1000,
            shapes=("cluster_id topic_name partition_data_list",),
        )

    @route
    def copy_batches(
        self,
        topic: str,
        partition: int,
        body: bytes | None = None,
        *,
        topic_id: str | None = None,
        expected_offset: int,
        end_offset: int | None = None,
    ) -> Call[api_types.CopyReceipt]:
        """Write record batches at their own offsets, to a topic with `mirror.source`.

        The batches must have rising offsets, well-formed records and no producer id. The response comes when all
        in-sync replicas have them. After an unknown outcome, only the first batches may be written, and a retry
        then gets a 412 with the offset at which to continue.
        """
        return build(
            f"POST /v3/clusters/-/topics/{segment(topic)}/partitions/{segment(partition)}/batches",
            {"topic_id": topic_id, "expected_offset": expected_offset, "end_offset": end_offset},
            body=body,
            content_type="application/vnd.kafka.recordbatch",
            is_repeatable=False,
            shapes=("topic_name partition_id log_end_offset",),
        )

    @route
    def copy_group_offsets(self, body: api_types.GroupOffsetsCopy) -> Call[api_types.KeptOffsets]:
        """Copy offsets from a mirror's source, except where the group is ahead or has set its own."""
        return build("POST /v3/clusters/-/group-offsets:copy", body=body, shapes=("kept",))

    @route
    def count_schedules(self) -> Call[api_types.ScheduleCountList]:
        """Count the pending and the overdue schedules of each topic that has any."""
        return build("GET /v3/clusters/-/schedules", shapes=("kind metadata data",))

    @route
    def create_acls(
        self, body: api_types.NewAcl, *, literal: bool | None = None, force: bool | None = None
    ) -> Call[None]:
        """Create an ACL.

        An ACL that could never apply is refused, such as one whose host is a name or a range.
        """
        return build("POST /v3/clusters/-/acls", {"literal": literal, "force": force}, body=body, shapes=())

    @route
    def create_checkpoint(self) -> Call[api_types.CheckpointData]:
        """Write a checkpoint to remote storage now.

        The checkpoint covers every committed record of the tiered topics, except in `stale_partitions`.
        """
        return build("POST /v3/clusters/-/remote-storage/checkpoints", shapes=("kind number created_ms",))

    @route
    def create_consumer_instance(
        self, group: str, body: api_types.NewInstance | None = None
    ) -> Call[api_types.CreatedInstance]:
        """Create a consumer instance: a member of a group that reads over HTTP.

        Without a body the instance has the defaults.
        """
        return build(
            f"POST /consumers/{segment(group)}", body=body, is_repeatable=False, shapes=("instance_id base_uri",)
        )

    @route
    def create_producer(self, body: api_types.KnownProducer | None = None) -> Call[api_types.ProducerData]:
        """Get the id and epoch of an idempotent producer, or raise its epoch.

        Sequences start at 0 with each epoch, and records of older epochs are refused.
        """
        return build("POST /v3/clusters/-/producers", body=body, shapes=("kind cluster_id producer_id",))

    @route
    def create_schedule(
        self, topic: str, body: api_types.NewSchedule, *, if_revision: str | None = None
    ) -> Call[api_types.ScheduleReceipt]:
        """Schedule a delayed or recurring record, or replace a schedule.

        The response comes when the schedule is stored as safely as a record with `acks=all`. A repeating schedule
        that is declared again with the same times keeps its next time.
        """
        return build(
            f"POST /v3/clusters/-/topics/{segment(topic)}/schedules",
            {"if_revision": if_revision},
            body=body,
            is_repeatable=False,
            shapes=("id due is_replacement",),
        )

    @route
    def create_schedules(self, topic: str, body: api_types.NewSchedules) -> Call[api_types.ScheduleReceipts]:
        """Schedule up to 1,000 records.

        If one entry is invalid, none is stored. After an error with the outcome `unknown`, some entries may be
        stored, and the same request with the same `Idempotency-Key` stores the others.
        """
        return build(
            f"POST /v3/clusters/-/topics/{segment(topic)}/schedules:batch",
            body=body,
            is_repeatable=False,
            shapes=("data",),
        )

    @route
    def create_topic(self, body: api_types.NewTopic) -> Call[api_types.TopicData]:
        """Create a topic.

        With `validate_only`, the node only checks the request and says what it would create.
        """
        return build("POST /v3/clusters/-/topics", body=body, is_repeatable=False, shapes=("kind metadata cluster_id",))

    @route
    def create_user(self, body: api_types.NewUser) -> Call[api_types.UserData]:
        """Create a user."""
        return build("POST /v3/clusters/-/users", body=body, is_repeatable=False, shapes=("kind metadata cluster_id",))

    @route
    def declare_share_group(self, group: str, body: api_types.QueueDeclaration) -> Call[api_types.DeclaredQueue]:
        """Declare a queue with its topics and settings.

        A new queue gets the presets and its dead-letter queue, as at its first acquire. The request needs
        `ALTER_CONFIGS` on the group only if it changes a setting. After a failure the settings may be changed
        already, and a retry is safe.
        """
        return build(f"PUT /v3/clusters/-/share-groups/{segment(group)}", body=body, shapes=("kept_configs",))

    @route
    def decode_records(self, topic: str, body: api_types.DecodeRequest) -> Call[api_types.DecodeResponse]:
        """Decode keys or values to JSON by a schema."""
        return build(
            f"POST /v3/clusters/-/topics/{segment(topic)}/records:decode", body=body, shapes=("schema_id results",)
        )

    @route
    def delete_acls(
        self,
        *,
        resource_name: str | None = None,
        principal: str | None = None,
        host: str | None = None,
        resource_type: str,
        pattern_type: str,
        operation: str,
        permission: str,
        force: bool | None = None,
    ) -> Call[api_types.AclDataList]:
        """Delete the ACLs that match a filter, and return them."""
        return build(
            "DELETE /v3/clusters/-/acls",
            {
                "resource_name": resource_name,
                "principal": principal,
                "host": host,
                "resource_type": resource_type,
                "pattern_type": pattern_type,
                "operation": operation,
                "permission": permission,
                "force": force,
            },
            shapes=("kind metadata data",),
        )

    @route
    def delete_broker(self, broker_id: int) -> Call[None]:
        """Remove a broker that is permanently gone."""
        return build(f"DELETE /v3/clusters/-/brokers/{segment(broker_id)}", shapes=())

    @route
    def delete_broker_config(self, broker_id: int, config: str) -> Call[None]:
        """Reset a setting of a broker to the value that applies to all brokers."""
        return build(f"DELETE /v3/clusters/-/brokers/{segment(broker_id)}/configs/{segment(config)}", shapes=())

    @route
    def delete_cluster_config(self, config: str) -> Call[None]:
        """Reset a setting of all brokers to the value in their configuration files."""
        return build(f"DELETE /v3/clusters/-/broker-configs/{segment(config)}", shapes=())

    @route
    def delete_consumer_group(self, group: str) -> Call[None]:
        """Delete a consumer group with its committed offsets."""
        return build(f"DELETE /v3/clusters/-/consumer-groups/{segment(group)}", is_repeatable=False, shapes=())

    @route
    def delete_consumer_group_offsets(
        self, group: str, body: api_types.GroupOffsetDeletion
    ) -> Call[api_types.ConsumerGroupOffsetDataList]:
        """Delete committed offsets of a group."""
        return build(
            f"POST /v3/clusters/-/consumer-groups/{segment(group)}/offsets:delete",
            body=body,
            is_repeatable=False,
            shapes=("kind metadata data",),
        )

    @route
    def delete_consumer_instance(self, group: str, instance: str, *, incarnation: str | None = None) -> Call[None]:
        """Delete a consumer instance; its partitions go to the other members."""
        return build(
            f"DELETE /consumers/{segment(group)}/instances/{segment(instance)}",
            {"incarnation": incarnation},
            is_repeatable=False,
            shapes=(),
        )

    @route
    def delete_global_config(self) -> Call[api_types.CurrentLevel]:
        """Reset the default compatibility level to BACKWARD."""
        return build("DELETE /config", is_repeatable=False, shapes=("", "compatibilityLevel", "normalize"))

    @route
    def delete_global_mode(self) -> Call[api_types.CurrentMode]:
        """Reset the default mode of subjects to READWRITE."""
        return build("DELETE /mode", is_repeatable=False, shapes=("mode",))

    @route
    def delete_group_config(self, group: str, config: str) -> Call[None]:
        """Reset a setting of a group to its preset or the brokers' default."""
        return build(f"DELETE /v3/clusters/-/groups/{segment(group)}/configs/{segment(config)}", shapes=())

    @route
    def delete_reassignment(self, topic: str, partition: int) -> Call[None]:
        """Cancel a reassignment: the partition returns to its former replicas."""
        return build(
            f"DELETE /v3/clusters/-/topics/{segment(topic)}/partitions/{segment(partition)}/reassignment",
            is_repeatable=False,
            shapes=(),
        )

    @route
    def delete_share_group(self, group: str) -> Call[None]:
        """Delete a share group; its dead-letter queue stays."""
        return build(f"DELETE /v3/clusters/-/share-groups/{segment(group)}", is_repeatable=False, shapes=())

    @route
    def delete_subject(self, subject: str, *, permanent: bool | None = None) -> Call[list[int]]:
        """Delete all versions of a subject."""
        return build(
            f"DELETE /subjects/{segment(subject)}", {"permanent": permanent}, is_repeatable=False, shapes=("[]<int>",)
        )

    @route
    def delete_subject_config(self, subject: str) -> Call[api_types.CurrentLevel]:
        """Reset a subject's compatibility level to the default."""
        return build(
            f"DELETE /config/{segment(subject)}", is_repeatable=False, shapes=("", "compatibilityLevel", "normalize")
        )

    @route
    def delete_subject_mode(self, subject: str) -> Call[api_types.CurrentMode]:
        """Reset a subject's mode to the default."""
        return build(f"DELETE /mode/{segment(subject)}", is_repeatable=False, shapes=("mode",))

    @route
    def delete_subject_version(self, subject: str, version: int | str, *, permanent: bool | None = None) -> Call[int]:
        """Delete a version."""
        return build(
            f"DELETE /subjects/{segment(subject)}/versions/{segment(version)}",
            {"permanent": permanent},
            is_repeatable=False,
            shapes=("<int>",),
        )

    @route
    def delete_topic(self, topic: str, *, topic_id: str | None = None) -> Call[None]:
        """Delete a topic with its records."""
        return build(
            f"DELETE /v3/clusters/-/topics/{segment(topic)}", {"topic_id": topic_id}, is_repeatable=False, shapes=()
        )

    @route
    def delete_topic_config(self, topic: str, config: str) -> Call[None]:
        """Reset a setting of a topic to the brokers' default."""
        return build(f"DELETE /v3/clusters/-/topics/{segment(topic)}/configs/{segment(config)}", shapes=())

    @route
    def delete_user(
        self,
        user: str,
        *,
        mechanism: Literal["SCRAM-SHA-256", "SCRAM-SHA-512"] | None = None,
        keep_rules: bool | None = None,
        force: bool | None = None,
    ) -> Call[None]:
        """Delete a user, with its quotas and the ACLs that allow it something."""
        return build(
            f"DELETE /v3/clusters/-/users/{segment(user)}",
            {"mechanism": mechanism, "keep_rules": keep_rules, "force": force},
            is_repeatable=False,
            shapes=(),
        )

    @route
    def elect_leaders(self, body: api_types.Election | None = None) -> Call[api_types.ElectionOutcomes]:
        """Elect the leaders of partitions: by default their preferred leaders."""
        return build("POST /v3/clusters/-/partitions:elect-leaders", body=body, shapes=("successes failures",))

    @route
    def encode_records(self, topic: str, body: api_types.EncodeRequest) -> Call[api_types.EncodeResponse]:
        """Encode JSON by a schema, without writing it."""
        return build(
            f"POST /v3/clusters/-/topics/{segment(topic)}/records:encode",
            body=body,
            shapes=("schema_id schema_version results",),
        )

    @route
    def export_schedules(self, *, shard: int | None = None, offset: int | None = None) -> Call[bytes]:
        """Read the next part of all pending schedules, for a backup."""
        return build(
            "GET /v3/clusters/-/schedules:export",
            {"shard": shard, "offset": offset},
            accept="application/vnd.kraft.archive",
            shapes=(),
        )

    @route
    def export_schemas(self, *, page: str | None = None) -> Call[api_types.RegistryPage]:
        """Export the whole registry, in pages."""
        return build("GET /v3/clusters/-/schemas:export", {"page": page}, shapes=("part next_page",))

    @route
    def fetch_records(
        self,
        topic: str,
        partition: int,
        *,
        isolation: Literal["read_committed", "read_uncommitted"] | None = None,
        offset: str | None = None,
        timestamp: int | None = None,
        timeout: int | None = None,
        min_bytes: int | None = None,
        max_bytes: int | None = None,
        max_records: int | None = None,
        redirect: bool | None = None,
        format: Literal["auto", "binary", "decoded", "json", "schema", "string"] | None = None,
        max_value_bytes: int | None = None,
    ) -> Call[api_types.FetchedRecords]:
        """Read records of a partition, by offset or by time.

        Continue at `next_offset`, which is also in the header `Stream-Next-Offset`.
        """
        return build(
            f"GET /v3/clusters/-/topics/{segment(topic)}/partitions/{segment(partition)}/records",
            {
                "isolation": isolation,
                "offset": offset,
                "timestamp": timestamp,
                "timeout": timeout,
                "min_bytes": min_bytes,
                "max_bytes": max_bytes,
                "max_records": max_records,
                "redirect": redirect,
                "format": format,
                "max_value_bytes": max_value_bytes,
            },
            wait_s=(timeout or 0) / 1000,
            shapes=("records next_offset high_watermark",),
        )

    @route
    def fetch_records_v2(
        self,
        topic: str,
        partition: int,
        *,
        isolation: Literal["read_committed", "read_uncommitted"] | None = None,
        offset: str | None = None,
        timestamp: int | None = None,
        timeout: int | None = None,
        min_bytes: int | None = None,
        max_bytes: int | None = None,
        max_records: int | None = None,
        redirect: bool | None = None,
    ) -> Call[list[api_types.JsonFetchedRecordV2]]:
        """Read records of a partition.

        Continue at the offset in the header `Stream-Next-Offset`.
        """
        return build(
            f"GET /topics/{segment(topic)}/partitions/{segment(partition)}/records",
            {
                "isolation": isolation,
                "offset": offset,
                "timestamp": timestamp,
                "timeout": timeout,
                "min_bytes": min_bytes,
                "max_bytes": max_bytes,
                "max_records": max_records,
                "redirect": redirect,
            },
            accept="application/vnd.kafka.json.v2+json",
            wait_s=(timeout or 0) / 1000,
            shapes=("[]topic key value",),
        )

    @route
    def find_partition_time_span(
        self, topic: str, partition: int, *, offset: int, timestamp: int | None = None, until: int
    ) -> Call[api_types.TimeSpanData]:
        """Find the next offsets that have records of a range of time, also if the records' times are out of order."""
        return build(
            f"GET /v3/clusters/-/topics/{segment(topic)}/partitions/{segment(partition)}/time-span",
            {"offset": offset, "timestamp": timestamp, "until": until},
            shapes=("start_offset end_offset",),
        )

    @route
    def get_access_control(self) -> Call[api_types.AccessControlData]:
        """Show whether the nodes apply the ACLs, and what they denied recently."""
        return build("GET /v3/clusters/-/access-control", shapes=("kind metadata cluster_id",))

    @route
    def get_broker(self, broker_id: int, *, lag: bool | None = None) -> Call[api_types.BrokerData]:
        """Describe a broker: its addresses, its state and what it holds."""
        return build(
            f"GET /v3/clusters/-/brokers/{segment(broker_id)}", {"lag": lag}, shapes=("kind metadata cluster_id",)
        )

    @route
    def get_broker_config(self, broker_id: int, config: str) -> Call[api_types.BrokerConfigData]:
        """Show a setting of a broker."""
        return build(
            f"GET /v3/clusters/-/brokers/{segment(broker_id)}/configs/{segment(config)}",
            shapes=("kind metadata cluster_id",),
        )

    @route
    def get_broker_rates(self, broker_id: int, *, seconds: int | None = None) -> Call[api_types.BrokerRatesData]:
        """Show how busy a broker is and was, for up to an hour."""
        return build(
            f"GET /v3/clusters/-/brokers/{segment(broker_id)}/rates",
            {"seconds": seconds},
            shapes=("kind metadata cluster_id",),
        )

    @route
    def get_caught_up(self) -> Call[api_types.Readiness]:
        """Check whether the node is ready and has caught up, as a rolling restart requires."""
        return build("GET /caughtupz", shapes=("ready reasons",))

    @route
    def get_cluster(self) -> Call[api_types.ClusterData]:
        """Describe the cluster, and how Kafka clients reach it."""
        return build("GET /v3/clusters/-", shapes=("kind metadata cluster_id",))

    @route
    def get_cluster_config(self, config: str) -> Call[api_types.ClusterConfigData]:
        """Show a setting that was set for all brokers at run time."""
        return build(f"GET /v3/clusters/-/broker-configs/{segment(config)}", shapes=("kind metadata cluster_id",))

    @route
    def get_cluster_state(self) -> Call[bytes]:
        """Get everything for a backup except the records, including all password verifiers."""
        return build("GET /v3/clusters/-/state", accept="application/vnd.kraft.archive", shapes=())

    @route
    def get_console(self) -> Call[bytes]:
        """Open the console in a browser."""
        return build("GET /console", accept="text/html", shapes=())

    @route
    def get_consumer(self, group: str, consumer: str) -> Call[api_types.ConsumerData]:
        """Describe a member of a group."""
        return build(
            f"GET /v3/clusters/-/consumer-groups/{segment(group)}/consumers/{segment(consumer)}",
            shapes=("kind metadata cluster_id",),
        )

    @route
    def get_consumer_assignment(
        self, group: str, consumer: str, topic: str, partition: int
    ) -> Call[api_types.ConsumerAssignmentData]:
        """Describe the assignment of a partition to a member."""
        return build(
            f"GET /v3/clusters/-/consumer-groups/{segment(group)}/consumers/{segment(consumer)}/assignments/{segment(topic)}/partitions/{segment(partition)}",
            shapes=("kind metadata cluster_id",),
        )

    @route
    def get_consumer_group(self, group: str) -> Call[api_types.ConsumerGroupData]:
        """Describe a consumer group."""
        return build(f"GET /v3/clusters/-/consumer-groups/{segment(group)}", shapes=("kind metadata cluster_id",))

    @route
    def get_consumer_group_lag_summary(self, group: str) -> Call[api_types.ConsumerGroupLagSummaryData]:
        """Get a group's largest and total lag."""
        return build(
            f"GET /v3/clusters/-/consumer-groups/{segment(group)}/lag-summary", shapes=("kind metadata cluster_id",)
        )

    @route
    def get_consumer_instance_assignment(
        self,
        group: str,
        instance: str,
        *,
        incarnation: str | None = None,
        sequence: int | None = None,
        received: int | None = None,
    ) -> Call[api_types.Assignment]:
        """List the partitions that an instance reads."""
        return build(
            f"GET /consumers/{segment(group)}/instances/{segment(instance)}/assignments",
            {"incarnation": incarnation, "sequence": sequence, "received": received},
            shapes=("partitions",),
        )

    @route
    def get_consumer_instance_offsets(
        self,
        group: str,
        instance: str,
        body: api_types.InstancePartitions | None = None,
        *,
        incarnation: str | None = None,
        sequence: int | None = None,
        received: int | None = None,
    ) -> Call[api_types.InstanceCommits]:
        """List committed offsets of an instance's group.

        Without a body, the response covers the partitions that the instance reads.
        """
        return build(
            f"GET /consumers/{segment(group)}/instances/{segment(instance)}/offsets",
            {"incarnation": incarnation, "sequence": sequence, "received": received},
            body=body,
            shapes=("offsets",),
        )

    @route
    def get_consumer_instance_subscription(
        self,
        group: str,
        instance: str,
        *,
        incarnation: str | None = None,
        sequence: int | None = None,
        received: int | None = None,
    ) -> Call[api_types.Subscription]:
        """List the topics that an instance is subscribed to."""
        return build(
            f"GET /consumers/{segment(group)}/instances/{segment(instance)}/subscription",
            {"incarnation": incarnation, "sequence": sequence, "received": received},
            shapes=("topics",),
        )

    @route
    def get_consumer_lag(self, group: str, topic: str, partition: int) -> Call[api_types.ConsumerLagData]:
        """Get a group's lag on one partition."""
        return build(
            f"GET /v3/clusters/-/consumer-groups/{segment(group)}/lags/{segment(topic)}/partitions/{segment(partition)}",
            shapes=("kind metadata cluster_id",),
        )

    @route
    def get_file_defaults(self) -> Call[api_types.FileDefaultsData]:
        """Show the defaults in each node's file that can cost records, and its access settings.

        Where the defaults differ, the most cautious value is in force on all nodes.
        """
        return build("GET /v3/clusters/-/file-defaults", shapes=("kind metadata cluster_id",))

    @route
    def get_global_config(self) -> Call[api_types.CurrentLevel]:
        """Show the default compatibility level."""
        return build("GET /config", shapes=("", "compatibilityLevel", "normalize"))

    @route
    def get_global_mode(self) -> Call[api_types.CurrentMode]:
        """Show the default mode of subjects."""
        return build("GET /mode", shapes=("mode",))

    @route
    def get_group_config(self, group: str, config: str) -> Call[api_types.GroupConfigData]:
        """Show a setting of a group."""
        return build(
            f"GET /v3/clusters/-/groups/{segment(group)}/configs/{segment(config)}",
            shapes=("kind metadata cluster_id",),
        )

    @route
    def get_health(self, *, limit: int | None = None) -> Call[api_types.HealthData]:
        """Show whether the cluster is healthy, and what to do if it is not.

        `GET /v3/clusters/{cluster_id}/partitions?state=` lists all partitions in a state, in pages.
        """
        return build("GET /v3/clusters/-/health", {"limit": limit}, shapes=("kind cluster_id healthy",))

    @route
    def get_highest_schema_id(self) -> Call[api_types.HighestSchemaId]:
        """Get the highest schema id that may be in use."""
        return build("GET /v3/clusters/-/schemas:highest-id", shapes=("highest_id",))

    @route
    def get_keeping(self) -> Call[api_types.KeepingData]:
        """Show the settings for the automatic repair of voters and replicas."""
        return build("GET /v3/clusters/-/keeping", shapes=("kind cluster_id wanted_voters",))

    @route
    def get_liveness(self) -> Call[api_types.Liveness]:
        """Check that the node is alive (liveness probe)."""
        return build("GET /healthz", shapes=("status",))

    @route
    def get_log_directories(self, broker_id: int) -> Call[api_types.LogDirectoriesData]:
        """Show how full the disks of a broker are."""
        return build(
            f"GET /v3/clusters/-/brokers/{segment(broker_id)}/log-directories", shapes=("kind metadata cluster_id",)
        )

    @route
    def get_metadata_version(self) -> Call[api_types.MetadataVersionData]:
        """Show the version of the cluster's metadata."""
        return build("GET /v3/clusters/-/metadata-version", shapes=("kind metadata cluster_id",))

    @route
    def get_metrics(self) -> Call[bytes]:
        """Show the node's metrics, for Prometheus."""
        return build("GET /metrics", accept="text/plain", shapes=())

    @route
    def get_partition(self, topic: str, partition: int) -> Call[api_types.PartitionData]:
        """Describe a partition: leader, replicas, offsets, size."""
        return build(
            f"GET /v3/clusters/-/topics/{segment(topic)}/partitions/{segment(partition)}",
            shapes=("kind metadata cluster_id",),
        )

    @route
    def get_partition_offsets_v2(
        self, topic: str, partition: int, *, isolation: Literal["read_committed", "read_uncommitted"] | None = None
    ) -> Call[api_types.PartitionOffsetsV2]:
        """Return the first and the next offset of a partition."""
        return build(
            f"GET /topics/{segment(topic)}/partitions/{segment(partition)}/offsets",
            {"isolation": isolation},
            shapes=("beginning_offset end_offset",),
        )

    @route
    def get_partition_v2(self, topic: str, partition: int) -> Call[api_types.PartitionV2]:
        """Describe a partition."""
        return build(
            f"GET /topics/{segment(topic)}/partitions/{segment(partition)}", shapes=("partition leader replicas",)
        )

    @route
    def get_quorum(self) -> Call[api_types.QuorumData]:
        """Show the metadata quorum: its leader, its term, and each node's position."""
        return build("GET /v3/clusters/-/quorum", shapes=("kind cluster_id node_id",))

    @route
    def get_readiness(self) -> Call[api_types.Readiness]:
        """Check whether the node can serve clients (readiness probe)."""
        return build("GET /readyz", shapes=("ready reasons",))

    @route
    def get_reassignment(self, topic: str, partition: int) -> Call[api_types.ReassignmentData]:
        """Show the progress of a partition's reassignment."""
        return build(
            f"GET /v3/clusters/-/topics/{segment(topic)}/partitions/{segment(partition)}/reassignment",
            shapes=("kind metadata cluster_id",),
        )

    @route
    def get_record_schema(
        self, topic: str, schema_id: int, *, eight_bytes: Literal["key", "value"] | None = None
    ) -> Call[api_types.RecordSchema]:
        """Get the schema that a record names, and all schemas that it refers to."""
        return build(
            f"GET /v3/clusters/-/topics/{segment(topic)}/schemas/{segment(schema_id)}",
            {"eight_bytes": eight_bytes},
            shapes=("schema_id schema_type schema",),
        )

    @route
    def get_record_schema_types(self, topic: str, schema_key: str) -> Call[api_types.SchemaTypes]:
        """Get the types of a schema's values, in one form for Avro, JSON Schema and Protobuf."""
        return build(
            f"GET /v3/clusters/-/topics/{segment(topic)}/schemas/{segment(schema_key)}/types",
            shapes=("root messages types",),
        )

    @route
    def get_registry_id(self) -> Call[api_types.RegistryId]:
        """Show to which cluster the registry belongs."""
        return build("GET /v1/metadata/id", shapes=("id scope",))

    @route
    def get_registry_version(self) -> Call[api_types.RegistryVersion]:
        """Show which release of Confluent's API the registry follows."""
        return build("GET /v1/metadata/version", shapes=("version commitId",))

    @route
    def get_replica(self, topic: str, partition: int, broker_id: int) -> Call[api_types.ReplicaData]:
        """Describe the replica of a partition on one broker."""
        return build(
            f"GET /v3/clusters/-/topics/{segment(topic)}/partitions/{segment(partition)}/replicas/{segment(broker_id)}",
            shapes=("kind metadata cluster_id",),
        )

    @route
    def get_replication_throttle(self) -> Call[api_types.ReplicationThrottleData]:
        """Show the throttle for reassignments."""
        return build("GET /v3/clusters/-/replication-throttle", shapes=("kind metadata cluster_id",))

    @route
    def get_root(self) -> Call[api_types.ApiRoot]:
        """Get the links to the API, the console and the API's documentation."""
        return build("GET /", shapes=("clusters console docs",))

    @route
    def get_schedule(self, topic: str, schedule_id: str) -> Call[api_types.ScheduleWithRecord]:
        """Show a pending schedule with its record."""
        return build(
            f"GET /v3/clusters/-/topics/{segment(topic)}/schedules/{segment(schedule_id)}",
            shapes=("kind metadata cluster_id",),
        )

    @route
    def get_schema_by_guid(
        self, guid: str, *, format: str | None = None, subject: str | None = None
    ) -> Call[api_types.SchemaString]:
        """Get a schema by its GUID."""
        return build(
            f"GET /schemas/guids/{segment(guid)}",
            {"format": format, "subject": subject},
            shapes=("id guid schemaType",),
        )

    @route
    def get_schema_by_id(
        self, schema_id: int, *, format: str | None = None, subject: str | None = None
    ) -> Call[api_types.SchemaString]:
        """Get a schema by its id."""
        return build(
            f"GET /schemas/ids/{segment(schema_id)}",
            {"format": format, "subject": subject},
            shapes=("id guid schemaType",),
        )

    @route
    def get_schema_text_by_id(
        self, schema_id: int, *, format: str | None = None, subject: str | None = None
    ) -> Call[bytes]:
        """Get only the text of a schema."""
        return build(
            f"GET /schemas/ids/{segment(schema_id)}/schema",
            {"format": format, "subject": subject},
            accept="text/plain",
            shapes=(),
        )

    @route
    def get_share_group(self, group: str) -> Call[api_types.ShareGroupData]:
        """Show a share group's jobs by state, and its settings."""
        return build(f"GET /v3/clusters/-/share-groups/{segment(group)}", shapes=("kind metadata cluster_id",))

    @route
    def get_share_group_job_state(self, group: str, *, ref: str) -> Call[api_types.JobStateData]:
        """Show the state of the job that a reference names."""
        return build(
            f"GET /v3/clusters/-/share-groups/{segment(group)}/jobs:state",
            {"ref": ref},
            shapes=("state topic_name partition_id",),
        )

    @route
    def get_subject_config(
        self, subject: str, *, default_to_global: bool | None = None
    ) -> Call[api_types.CurrentLevel]:
        """Show a subject's compatibility level."""
        return build(
            f"GET /config/{segment(subject)}",
            {"defaultToGlobal": default_to_global},
            shapes=("", "compatibilityLevel", "normalize"),
        )

    @route
    def get_subject_mode(self, subject: str, *, default_to_global: bool | None = None) -> Call[api_types.CurrentMode]:
        """Show the mode of a subject."""
        return build(f"GET /mode/{segment(subject)}", {"defaultToGlobal": default_to_global}, shapes=("mode",))

    @route
    def get_subject_version(
        self, subject: str, version: int | str, *, format: str | None = None, deleted: bool | None = None
    ) -> Call[api_types.RegisteredSchema]:
        """Get a version with its schema."""
        return build(
            f"GET /subjects/{segment(subject)}/versions/{segment(version)}",
            {"format": format, "deleted": deleted},
            shapes=("id guid schemaType",),
        )

    @route
    def get_subject_version_text(
        self, subject: str, version: int | str, *, format: str | None = None, deleted: bool | None = None
    ) -> Call[bytes]:
        """Get only the text of a version's schema."""
        return build(
            f"GET /subjects/{segment(subject)}/versions/{segment(version)}/schema",
            {"format": format, "deleted": deleted},
            accept="text/plain",
            shapes=(),
        )

    @route
    def get_topic(self, topic: str, *, include_authorized_operations: bool | None = None) -> Call[api_types.TopicData]:
        """Describe a topic."""
        return build(
            f"GET /v3/clusters/-/topics/{segment(topic)}",
            {"include_authorized_operations": include_authorized_operations},
            shapes=("kind metadata cluster_id",),
        )

    @route
    def get_topic_config(self, topic: str, config: str) -> Call[api_types.TopicConfigData]:
        """Show a setting of a topic."""
        return build(
            f"GET /v3/clusters/-/topics/{segment(topic)}/configs/{segment(config)}",
            shapes=("kind metadata cluster_id",),
        )

    @route
    def get_topic_rates(self, topic: str) -> Call[api_types.TopicRatesData]:
        """Show how busy a topic was in each minute of the last hour."""
        return build(f"GET /v3/clusters/-/topics/{segment(topic)}/rates", shapes=("kind metadata cluster_id",))

    @route
    def get_topic_v2(self, topic: str) -> Call[api_types.TopicV2]:
        """Describe a topic with its settings and partitions."""
        return build(f"GET /topics/{segment(topic)}", shapes=("name configs partitions",))

    @route
    def get_topics_state(self) -> Call[bytes]:
        """Get the topics' settings and the groups' offsets, for a backup of some topics."""
        return build("GET /v3/clusters/-/topics/-/state", accept="application/vnd.kraft.archive", shapes=())

    @route
    def get_transaction(self, transactional_id: str) -> Call[api_types.TransactionData]:
        """Show a transactional id with the partitions of its transaction."""
        return build(
            f"GET /v3/clusters/-/transactions/{segment(transactional_id)}", shapes=("kind metadata cluster_id",)
        )

    @route
    def get_version_by_metadata(
        self,
        subject: str,
        *,
        format: str | None = None,
        deleted: bool | None = None,
        key: str | None = None,
        value: str | None = None,
    ) -> Call[api_types.RegisteredSchema]:
        """Get the last version whose metadata has the given properties."""
        return build(
            f"GET /subjects/{segment(subject)}/metadata",
            {"format": format, "deleted": deleted, "key": key, "value": value},
            shapes=("id guid schemaType",),
        )

    @route
    def import_schemas(
        self, body: api_types.RegistryPart, *, validate_only: bool | None = None
    ) -> Call[api_types.RegistryImport]:
        """Add schemas with their ids and versions.

        Nothing is added if an id or a version means another schema here.
        """
        return build(
            "POST /v3/clusters/-/schemas:import",
            {"validate_only": validate_only},
            body=body,
            shapes=("added_versions",),
        )

    @route
    def keep_topic_jobs(self, topic: str) -> Call[None]:
        """Keep a topic's records from the default retention while no queue reads the topic.

        This sets `retention.jobs=true`, unless the topic has its own value. Producers of tasks send it by
        themselves.
        """
        return build(f"POST /v3/clusters/-/topics/{segment(topic)}/jobs:keep", shapes=())

    @route
    def list_acls(
        self,
        *,
        resource_type: str | None = None,
        resource_name: str | None = None,
        pattern_type: str | None = None,
        principal: str | None = None,
        host: str | None = None,
        operation: str | None = None,
        permission: str | None = None,
    ) -> Call[api_types.AclDataList]:
        """List the ACLs, optionally with a filter.

        Types, operation and permission may be `ANY`, the pattern type also `MATCH`.
        """
        return build(
            "GET /v3/clusters/-/acls",
            {
                "resource_type": resource_type,
                "resource_name": resource_name,
                "pattern_type": pattern_type,
                "principal": principal,
                "host": host,
                "operation": operation,
                "permission": permission,
            },
            shapes=("kind metadata data",),
        )

    @route
    def list_all_broker_configs(self) -> Call[api_types.BrokerConfigDataList]:
        """List the settings of each online broker."""
        return build("GET /v3/clusters/-/brokers/-/configs", shapes=("kind metadata data",))

    @route
    def list_all_partitions(
        self,
        *,
        limit: int | None = None,
        after: str | None = None,
        state: Literal["not-preferred-leader", "reassigning", "unavailable", "under-min-isr", "under-replicated"]
        | None = None,
        broker_id: int | None = None,
        topic: str | None = None,
    ) -> Call[api_types.PartitionDataList]:
        """List the partitions of all topics, in pages."""
        return build(
            "GET /v3/clusters/-/partitions",
            {"limit": limit, "after": after, "state": state, "broker_id": broker_id, "topic": topic},
            shapes=("kind metadata data",),
        )

    @route
    def list_all_reassignments(
        self, *, limit: int | None = None, after: str | None = None
    ) -> Call[api_types.ReassignmentDataList]:
        """List the reassignments in progress, in pages."""
        return build(
            "GET /v3/clusters/-/topics/-/partitions/-/reassignment",
            {"limit": limit, "after": after},
            shapes=("kind metadata data",),
        )

    @route
    def list_all_topic_configs(
        self, *, limit: int | None = None, after: str | None = None, brief: bool | None = None
    ) -> Call[api_types.TopicConfigDataList]:
        """List the settings of all topics, in pages."""
        return build(
            "GET /v3/clusters/-/topics/-/configs",
            {"limit": limit, "after": after, "brief": brief},
            shapes=("kind metadata data",),
        )

    @route
    def list_associations(self, namespace: str, resource: str) -> Call[list[str]]:
        """Return an empty list of associations, so that serializers use the topic's name."""
        return build(f"GET /associations/resources/{segment(namespace)}/{segment(resource)}", shapes=("[]<str>",))

    @route
    def list_broker_configs(self, broker_id: int) -> Call[api_types.BrokerConfigDataList]:
        """List the settings of a broker."""
        return build(f"GET /v3/clusters/-/brokers/{segment(broker_id)}/configs", shapes=("kind metadata data",))

    @route
    def list_broker_rates(self, *, seconds: int | None = None) -> Call[api_types.BrokerRatesDataList]:
        """Show how busy all brokers are and were, for up to an hour."""
        return build("GET /v3/clusters/-/brokers/-/rates", {"seconds": seconds}, shapes=("kind metadata data",))

    @route
    def list_broker_versions(self) -> Call[api_types.BrokerVersionList]:
        """Show which release each broker runs."""
        return build("GET /v3/clusters/-/brokers/-/versions", shapes=("kind metadata data",))

    @route
    def list_brokers(self, *, lag: bool | None = None) -> Call[api_types.BrokerDataList]:
        """List the brokers."""
        return build("GET /v3/clusters/-/brokers", {"lag": lag}, shapes=("kind metadata data",))

    @route
    def list_brokers_v2(self) -> Call[api_types.BrokersV2]:
        """List the ids of the brokers."""
        return build("GET /brokers", shapes=("brokers",))

    @route
    def list_cluster_configs(self) -> Call[api_types.ClusterConfigDataList]:
        """List the settings that were set for all brokers at run time."""
        return build("GET /v3/clusters/-/broker-configs", shapes=("kind metadata data",))

    @route
    def list_clusters(self) -> Call[api_types.ClusterDataList]:
        """List the clusters. The list has only the node's own cluster."""
        return build("GET /v3/clusters", shapes=("kind metadata data",))

    @route
    def list_consumer_assignment(self, group: str, consumer: str) -> Call[api_types.ConsumerAssignmentDataList]:
        """List the partitions that a member reads.

        The list is empty while a classic group rebalances.
        """
        return build(
            f"GET /v3/clusters/-/consumer-groups/{segment(group)}/consumers/{segment(consumer)}/assignments",
            shapes=("kind metadata data",),
        )

    @route
    def list_consumer_group_offsets(self, group: str) -> Call[api_types.CommittedOffsetDataList]:
        """List the committed offsets of a group."""
        return build(f"GET /v3/clusters/-/consumer-groups/{segment(group)}/offsets", shapes=("kind metadata data",))

    @route
    def list_consumer_groups(
        self,
        *,
        state: str | None = None,
        type: Literal["classic", "consumer", "share"] | None = None,
        limit: int | None = None,
        after: str | None = None,
    ) -> Call[api_types.ConsumerGroupDataList]:
        """List the consumer groups, in pages if you give a `limit`."""
        return build(
            "GET /v3/clusters/-/consumer-groups",
            {"state": state, "type": type, "limit": limit, "after": after},
            shapes=("kind metadata data",),
        )

    @route
    def list_consumer_lags(self, group: str) -> Call[api_types.ConsumerLagDataList]:
        """List a group's lag on each partition.

        The list has every partition that has a committed offset, and all partitions of the members' topics.
        """
        return build(f"GET /v3/clusters/-/consumer-groups/{segment(group)}/lags", shapes=("kind metadata data",))

    @route
    def list_consumers(self, group: str) -> Call[api_types.ConsumerDataList]:
        """List the members of a group."""
        return build(f"GET /v3/clusters/-/consumer-groups/{segment(group)}/consumers", shapes=("kind metadata data",))

    @route
    def list_group_configs(self, group: str) -> Call[api_types.GroupConfigDataList]:
        """List the settings of a group, which need not exist."""
        return build(f"GET /v3/clusters/-/groups/{segment(group)}/configs", shapes=("kind metadata data",))

    @route
    def list_hanging_transactions(self) -> Call[api_types.HangingTransactionDataList]:
        """List the hanging transactions, with advice for each.

        Brokers check every 5 s, and report a transaction that has been hanging for 30 s.
        """
        return build("GET /v3/clusters/-/hanging-transactions", shapes=("kind metadata data",))

    @route
    def list_log_directories(self) -> Call[api_types.LogDirectoriesDataList]:
        """Show how full the disks of all brokers are."""
        return build("GET /v3/clusters/-/brokers/-/log-directories", shapes=("kind metadata data",))

    @route
    def list_partition_offsets(
        self,
        topic: str,
        partition: int,
        *,
        isolation: Literal["read_committed", "read_uncommitted"] | None = None,
        timestamp: int | None = None,
        redirect: bool | None = None,
        offset_type: Literal["earliest_and_latest"] | None = None,
    ) -> Call[api_types.PartitionWithOffsetsData]:
        """Show the earliest and the latest offset of a partition, or the first offset from a time on."""
        return build(
            f"GET /v3/clusters/-/topics/{segment(topic)}/partitions/{segment(partition)}/offset",
            {"isolation": isolation, "timestamp": timestamp, "redirect": redirect, "offset_type": offset_type},
            shapes=("kind metadata cluster_id",),
        )

    @route
    def list_partitions(self, topic: str) -> Call[api_types.PartitionDataList]:
        """List the partitions of a topic."""
        return build(f"GET /v3/clusters/-/topics/{segment(topic)}/partitions", shapes=("kind metadata data",))

    @route
    def list_partitions_v2(self, topic: str) -> Call[list[api_types.PartitionV2]]:
        """List the partitions of a topic."""
        return build(f"GET /topics/{segment(topic)}/partitions", shapes=("[]partition leader replicas",))

    @route
    def list_quotas(self) -> Call[api_types.QuotaDataList]:
        """List the quotas of users, client ids and addresses."""
        return build("GET /v3/clusters/-/quotas", shapes=("kind metadata data",))

    @route
    def list_rack_reads(self, broker_id: int) -> Call[api_types.RackReadList]:
        """Show how much each replica of a broker has served to the consumers in its own rack."""
        return build(f"GET /v3/clusters/-/brokers/{segment(broker_id)}/rack-reads", shapes=("kind metadata data",))

    @route
    def list_reassignments_by_topic(
        self, topic: str, *, limit: int | None = None, after: str | None = None
    ) -> Call[api_types.ReassignmentDataList]:
        """List a topic's reassignments in progress, in pages."""
        return build(
            f"GET /v3/clusters/-/topics/{segment(topic)}/partitions/-/reassignment",
            {"limit": limit, "after": after},
            shapes=("kind metadata data",),
        )

    @route
    def list_referring_schemas(
        self, subject: str, version: int | str, *, offset: int | None = None, limit: int | None = None
    ) -> Call[list[int]]:
        """List the ids of the schemas that refer to a version."""
        return build(
            f"GET /subjects/{segment(subject)}/versions/{segment(version)}/referencedby",
            {"offset": offset, "limit": limit},
            shapes=("[]<int>",),
        )

    @route
    def list_replicas(self, topic: str, partition: int) -> Call[api_types.ReplicaDataList]:
        """List the replicas of a partition, and how far each is behind."""
        return build(
            f"GET /v3/clusters/-/topics/{segment(topic)}/partitions/{segment(partition)}/replicas",
            shapes=("kind metadata data",),
        )

    @route
    def list_replicas_by_broker(
        self, broker_id: int, *, limit: int | None = None, after: str | None = None
    ) -> Call[api_types.ReplicaDataList]:
        """List the replicas that a broker holds, in pages."""
        return build(
            f"GET /v3/clusters/-/brokers/{segment(broker_id)}/partition-replicas",
            {"limit": limit, "after": after},
            shapes=("kind metadata data",),
        )

    @route
    def list_schedule_owners(self, *, after: str | None = None) -> Call[api_types.ScheduleOwnerList]:
        """Count the pending schedules by owner and topic, and say whether each owner may write them."""
        return build("GET /v3/clusters/-/schedule-owners", {"after": after}, shapes=("kind metadata data",))

    @route
    def list_schedules(
        self,
        topic: str,
        *,
        limit: int | None = None,
        after: str | None = None,
        only_tasks: bool | None = None,
        match: str | None = None,
    ) -> Call[api_types.ScheduleList]:
        """List a topic's pending schedules in pages, the next one first, without their records.

        A schedule whose time changes between two pages may be listed twice, or not at all.
        """
        return build(
            f"GET /v3/clusters/-/topics/{segment(topic)}/schedules",
            {"limit": limit, "after": after, "only_tasks": only_tasks, "match": match},
            shapes=("kind metadata data",),
        )

    @route
    def list_schema_contexts(self) -> Call[list[str]]:
        """List the contexts. Only the default context exists."""
        return build("GET /contexts", shapes=("[]<str>",))

    @route
    def list_schema_subjects(
        self, schema_id: int, *, offset: int | None = None, limit: int | None = None, deleted: bool | None = None
    ) -> Call[list[str]]:
        """List the subjects that contain this schema."""
        return build(
            f"GET /schemas/ids/{segment(schema_id)}/subjects",
            {"offset": offset, "limit": limit, "deleted": deleted},
            shapes=("[]<str>",),
        )

    @route
    def list_schema_types(self) -> Call[list[str]]:
        """List the formats of schemas."""
        return build("GET /schemas/types", shapes=("[]<str>",))

    @route
    def list_schema_versions(
        self, schema_id: int, *, offset: int | None = None, limit: int | None = None, deleted: bool | None = None
    ) -> Call[list[api_types.SubjectVersion]]:
        """List the versions that contain this schema."""
        return build(
            f"GET /schemas/ids/{segment(schema_id)}/versions",
            {"offset": offset, "limit": limit, "deleted": deleted},
            shapes=("[]subject version",),
        )

    @route
    def list_schemas(
        self,
        *,
        offset: int | None = None,
        limit: int | None = None,
        deleted: bool | None = None,
        deleted_only: bool | None = None,
        subject_prefix: str | None = None,
        latest_only: bool | None = None,
    ) -> Call[list[api_types.RegisteredSchema]]:
        """List versions with their schemas.

        At most 1,000 at a time: continue with `offset`.
        """
        return build(
            "GET /schemas",
            {
                "offset": offset,
                "limit": limit,
                "deleted": deleted,
                "deletedOnly": deleted_only,
                "subjectPrefix": subject_prefix,
                "latestOnly": latest_only,
            },
            shapes=("[]id guid schemaType",),
        )

    @route
    def list_share_group_dead_letters(
        self,
        group: str,
        *,
        cursor: str | None = None,
        summary: bool | None = None,
        kind: str | None = None,
        reason: str | None = None,
        key: str | None = None,
        since: int | None = None,
        until: int | None = None,
        task: str | None = None,
    ) -> Call[api_types.DeadLetterList]:
        """List the waiting dead letters with the reasons for their failure, or count them by kind.

        Filters and a summary need the permission to read the dead-letter queue.
        """
        return build(
            f"GET /v3/clusters/-/share-groups/{segment(group)}/dead-letters",
            {
                "cursor": cursor,
                "summary": summary,
                "kind": kind,
                "reason": reason,
                "key": key,
                "since": since,
                "until": until,
                "task": task,
            },
            shapes=("topic_name letters cursor",),
        )

    @route
    def list_share_group_jobs(
        self,
        group: str,
        *,
        topic: str | None = None,
        partition: int | None = None,
        offset: int | None = None,
        state: Literal["delayed", "dying", "running", "waiting"] | None = None,
        with_ref: bool | None = None,
        limit: int | None = None,
    ) -> Call[api_types.JobList]:
        """List the running and delayed jobs, or show the state of one record.

        The list leaves out the jobs that the queue has not reached.
        """
        return build(
            f"GET /v3/clusters/-/share-groups/{segment(group)}/jobs",
            {
                "topic": topic,
                "partition": partition,
                "offset": offset,
                "state": state,
                "with_ref": with_ref,
                "limit": limit,
            },
            shapes=("jobs total_count deliveries_max",),
        )

    @route
    def list_share_groups(
        self,
        *,
        state: str | None = None,
        type: Literal["classic", "consumer", "share"] | None = None,
        limit: int | None = None,
        after: str | None = None,
    ) -> Call[api_types.ShareGroupList]:
        """List the share groups, in pages if you give a `limit`."""
        return build(
            "GET /v3/clusters/-/share-groups",
            {"state": state, "type": type, "limit": limit, "after": after},
            shapes=("kind metadata data",),
        )

    @route
    def list_subject_versions(
        self,
        subject: str,
        *,
        offset: int | None = None,
        limit: int | None = None,
        deleted: bool | None = None,
        deleted_only: bool | None = None,
    ) -> Call[list[int]]:
        """List the versions of a subject."""
        return build(
            f"GET /subjects/{segment(subject)}/versions",
            {"offset": offset, "limit": limit, "deleted": deleted, "deletedOnly": deleted_only},
            shapes=("[]<int>",),
        )

    @route
    def list_subjects(
        self,
        *,
        offset: int | None = None,
        limit: int | None = None,
        deleted: bool | None = None,
        deleted_only: bool | None = None,
        subject_prefix: str | None = None,
    ) -> Call[list[str]]:
        """List the subjects."""
        return build(
            "GET /subjects",
            {
                "offset": offset,
                "limit": limit,
                "deleted": deleted,
                "deletedOnly": deleted_only,
                "subjectPrefix": subject_prefix,
            },
            shapes=("[]<str>",),
        )

    @route
    def list_topic_configs(self, topic: str) -> Call[api_types.TopicConfigDataList]:
        """List the settings of a topic."""
        return build(f"GET /v3/clusters/-/topics/{segment(topic)}/configs", shapes=("kind metadata data",))

    @route
    def list_topic_lags(
        self,
        *,
        topic: str | None = None,
        group: str | None = None,
        seconds: int | None = None,
        limit: int | None = None,
    ) -> Call[api_types.TopicLagList]:
        """List the consumer lag of each group on each topic, now and in the last hour."""
        return build(
            "GET /v3/clusters/-/consumer-lags",
            {"topic": topic, "group": group, "seconds": seconds, "limit": limit},
            shapes=("kind metadata data",),
        )

    @route
    def list_topic_rates(self, *, limit: int | None = None) -> Call[api_types.TopicRatesList]:
        """List the topics that are being written or read, the busiest first."""
        return build("GET /v3/clusters/-/topics/-/rates", {"limit": limit}, shapes=("kind metadata data",))

    @route
    def list_topic_summaries(self) -> Call[api_types.TopicSummaryList]:
        """List all topics with size, retention and state."""
        return build("GET /v3/clusters/-/topics/-/summaries", shapes=("kind metadata data",))

    @route
    def list_topics(self, *, include_authorized_operations: bool | None = None) -> Call[api_types.TopicDataList]:
        """List the topics."""
        return build(
            "GET /v3/clusters/-/topics",
            {"include_authorized_operations": include_authorized_operations},
            shapes=("kind metadata data",),
        )

    @route
    def list_topics_v2(self) -> Call[list[str]]:
        """List the names of the topics."""
        return build("GET /topics", shapes=("[]<str>",))

    @route
    def list_transactions(
        self,
        *,
        state: Literal["CompleteAbort", "CompleteCommit", "Empty", "Ongoing", "PrepareAbort", "PrepareCommit", "open"]
        | None = None,
        contains: str | None = None,
        limit: int | None = None,
        after: str | None = None,
    ) -> Call[api_types.TransactionDataList]:
        """List transactional ids with their states, in pages."""
        return build(
            "GET /v3/clusters/-/transactions",
            {"state": state, "contains": contains, "limit": limit, "after": after},
            shapes=("kind metadata data",),
        )

    @route
    def list_users(self) -> Call[api_types.UserDataList]:
        """List the users who can log in."""
        return build("GET /v3/clusters/-/users", shapes=("kind metadata data",))

    @route
    def look_up_schema(
        self,
        subject: str,
        body: api_types.RegisterSchemaRequest,
        *,
        format: str | None = None,
        deleted: bool | None = None,
    ) -> Call[api_types.RegisteredSchema]:
        """Find a schema among the versions of a subject."""
        return build(
            f"POST /subjects/{segment(subject)}",
            {"format": format, "deleted": deleted},
            body=body,
            shapes=("id guid schemaType",),
        )

    @route
    def mark_broker_drained(self, broker_id: int) -> Call[None]:
        """Mark a broker as drained, so that it gets no replicas and no vote automatically.

        Its replicas stay until they are reassigned. A reassignment to the broker removes the mark.
        """
        return build(f"PUT /v3/clusters/-/brokers/{segment(broker_id)}/drained", shapes=())

    @route
    def poll_consumer_instance(
        self,
        group: str,
        instance: str,
        *,
        incarnation: str | None = None,
        sequence: int | None = None,
        received: int | None = None,
        format: Literal["auto", "binary", "json", "schema", "string"] | None = None,
        timeout: int | None = None,
        max_bytes: int | None = None,
        max_records: int | None = None,
        auto_reset: bool | None = None,
    ) -> Call[api_types.PolledPartitions]:
        """Poll a consumer instance for its next records.

        Waits for records up to `timeout`. With `format`, the response is a `PolledPartitions`. Without it, the
        response is a list of records, which may be empty, and `Accept` selects the format of keys and values, by
        default that of the instance. The next request continues after the records of this one.
        """
        return build(
            f"GET /consumers/{segment(group)}/instances/{segment(instance)}/records",
            {
                "incarnation": incarnation,
                "sequence": sequence,
                "received": received,
                "format": format,
                "timeout": timeout,
                "max_bytes": max_bytes,
                "max_records": max_records,
                "auto_reset": auto_reset,
            },
            is_write=True,
            is_repeatable=False,
            wait_s=(timeout or 0) / 1000,
            shapes=("partition_data_list", "[]topic key value"),
        )

    @route
    def preview_changes(self, body: api_types.ProposedChanges) -> Call[api_types.ChangePreview]:
        """Say what other requests would destroy, without making them."""
        return build("POST /v3/clusters/-/changes:preview", body=body, shapes=("consequences invalid",))

    @route
    def preview_schedule(
        self, topic: str, *, cron: str, timezone: str | None = None
    ) -> Call[api_types.SchedulePreview]:
        """Show the next times of a cron line, without storing a schedule."""
        return build(
            f"GET /v3/clusters/-/topics/{segment(topic)}/schedule-preview",
            {"cron": cron, "timezone": timezone},
            shapes=("next_times warnings",),
        )

    @route
    def produce_bundle(self, topic: str, body: bytes, *, timeout: int | None = None) -> Call[api_types.BundleResponse]:
        """Write one idempotent batch to each of several partitions.

        Each part has its own outcome. The response does not wait for a partition that is much slower than the
        others.
        """
        return build(
            f"POST /v3/clusters/-/topics/{segment(topic)}/records:bundle",
            {"timeout": timeout},
            body=body,
            content_type="application/msgpack",
            shapes=("results",),
        )

    @route
    def produce_lines(
        self, topic: str, body: bytes, *, key: str | None = None, key_header: str | None = None
    ) -> Call[api_types.LinesReceipt]:
        """Store each line of a body as a record, in one partition and in order."""
        return build(
            f"POST /v3/clusters/-/topics/{segment(topic)}/lines",
            {"key": key, "key_header": key_header},
            body=body,
            content_type="application/octet-stream",
            is_repeatable=False,
            shapes=("stored left_out",),
        )

    @route
    def produce_record(
        self,
        topic: str,
        body: api_types.ProduceRequest,
        *,
        acks: Literal["-1", "0", "1", "all"] | None = None,
        timeout: int | None = None,
        expected_offset: int | None = None,
        redirect: bool | None = None,
        key: str | None = None,
        partition_id: int | None = None,
    ) -> Call[api_types.ProduceResponse | api_types.OffsetsV2 | api_types.RecordBatchResponse]:
        """Write one or more records to a topic."""
        return build(
            f"POST /v3/clusters/-/topics/{segment(topic)}/records",
            {
                "acks": acks,
                "timeout": timeout,
                "expected_offset": expected_offset,
                "redirect": redirect,
                "key": key,
                "partition_id": partition_id,
            },
            body=body,
            is_repeatable=False,
            shapes=("error_code cluster_id topic_name", "offsets key_schema_id value_schema_id"),
        )

    @route
    def produce_record_to_partition(
        self,
        topic: str,
        partition: int,
        body: api_types.ProduceRequest,
        *,
        acks: Literal["-1", "0", "1", "all"] | None = None,
        timeout: int | None = None,
        expected_offset: int | None = None,
        redirect: bool | None = None,
        key: str | None = None,
    ) -> Call[api_types.ProduceResponse | api_types.OffsetsV2 | api_types.RecordBatchResponse]:
        """Write one or more records to a partition."""
        return build(
            f"POST /v3/clusters/-/topics/{segment(topic)}/partitions/{segment(partition)}/records",
            {"acks": acks, "timeout": timeout, "expected_offset": expected_offset, "redirect": redirect, "key": key},
            body=body,
            is_repeatable=False,
            shapes=("error_code cluster_id topic_name", "offsets key_schema_id value_schema_id"),
        )

    @route
    def produce_records_atomically(
        self, body: api_types.AtomicBatchRequest, *, timeout: int | None = None, transaction_timeout: int | None = None
    ) -> Call[api_types.AtomicBatchResponse]:
        """Write records to any topics, all or none.

        A retry writes nothing if it has `writer` and `sequence`, or `offsets`.
        """
        return build(
            "POST /v3/clusters/-/records:batch",
            {"timeout": timeout, "transaction_timeout": transaction_timeout},
            body=body,
            is_repeatable=False,
            shapes=("successes duplicate is_readable",),
        )

    @route
    def produce_records_batch(
        self,
        topic: str,
        body: api_types.ProduceBatchRequest,
        *,
        acks: Literal["-1", "0", "1", "all"] | None = None,
        timeout: int | None = None,
        expected_offset: int | None = None,
        redirect: bool | None = None,
    ) -> Call[api_types.ProduceBatchResponse]:
        """Write many records, each with its own outcome."""
        return build(
            f"POST /v3/clusters/-/topics/{segment(topic)}/records:batch",
            {"acks": acks, "timeout": timeout, "expected_offset": expected_offset, "redirect": redirect},
            body=body,
            is_repeatable=False,
            shapes=("successes failures",),
        )

    @route
    def produce_records_to_partition_v2(
        self,
        topic: str,
        partition: int,
        body: api_types.JsonRecords,
        *,
        acks: Literal["-1", "0", "1", "all"] | None = None,
        timeout: int | None = None,
        expected_offset: int | None = None,
        redirect: bool | None = None,
    ) -> Call[api_types.OffsetsV2]:
        """Write records to a partition.

        If only some of them fail, the response is 200, and each of these has an `error_code`.
        """
        return build(
            f"POST /topics/{segment(topic)}/partitions/{segment(partition)}",
            {"acks": acks, "timeout": timeout, "expected_offset": expected_offset, "redirect": redirect},
            body=body,
            is_repeatable=False,
            shapes=("offsets key_schema_id value_schema_id",),
        )

    @route
    def produce_records_v2(
        self,
        topic: str,
        body: api_types.JsonRecords,
        *,
        acks: Literal["-1", "0", "1", "all"] | None = None,
        timeout: int | None = None,
        expected_offset: int | None = None,
        redirect: bool | None = None,
    ) -> Call[api_types.OffsetsV2]:
        """Write records to a topic.

        If only some of them fail, the response is 200, and each of these has an `error_code`.
        """
        return build(
            f"POST /topics/{segment(topic)}",
            {"acks": acks, "timeout": timeout, "expected_offset": expected_offset, "redirect": redirect},
            body=body,
            is_repeatable=False,
            shapes=("offsets key_schema_id value_schema_id",),
        )

    @route
    def produce_webhook(
        self,
        topic: str,
        body: bytes,
        *,
        headers: str | None = None,
        key_header: str | None = None,
        params: str | None = None,
    ) -> Call[api_types.ProduceResponse]:
        """Store a body of any type as one record, byte for byte.

        The record has the request's `content-type` and `content-encoding`, and the `headers` that you name.
        """
        return build(
            f"POST /v3/clusters/-/topics/{segment(topic)}/webhook",
            {"headers": headers, "key_header": key_header, "params": params},
            body=body,
            content_type="application/octet-stream",
            is_repeatable=False,
            shapes=("error_code cluster_id topic_name",),
        )

    @route
    def read_object(
        self,
        topic: str,
        partition: int,
        *,
        topic_id: str | None = None,
        offset: int | None = None,
        last_crc: int | None = None,
        last_leader_epoch: int | None = None,
        skip_damage: bool | None = None,
    ) -> Call[bytes]:
        """Read the next object of a backup: up to 8 MiB of batches below the last stable offset."""
        return build(
            f"GET /v3/clusters/-/topics/{segment(topic)}/partitions/{segment(partition)}/batches",
            {
                "topic_id": topic_id,
                "offset": offset,
                "last_crc": last_crc,
                "last_leader_epoch": last_leader_epoch,
                "skip_damage": skip_damage,
            },
            accept="application/vnd.kraft.archive",
            shapes=(),
        )

    @route
    def recover_quorum(self, body: api_types.RecoveryRequest) -> Call[api_types.RecoveryData]:
        """Recover a cluster that has lost most voters, or whose metadata is from a backup.

        Allowed only while the health report asks for it. Folders unknown to the metadata are set aside.
        """
        return build(
            "POST /v3/clusters/-/quorum:recover", body=body, is_repeatable=False, shapes=("kind cluster_id dry_run",)
        )

    @route
    def register_schema(
        self, subject: str, body: api_types.RegisterSchemaRequest, *, format: str | None = None
    ) -> Call[api_types.RegisteredSchema]:
        """Register a schema as the next version of a subject.

        If the subject already has the schema, nothing is added.
        """
        return build(
            f"POST /subjects/{segment(subject)}/versions", {"format": format}, body=body, shapes=("id guid schemaType",)
        )

    @route
    def release_consumer_instance(
        self,
        group: str,
        instance: str,
        *,
        incarnation: str | None = None,
        sequence: int | None = None,
        received: int | None = None,
    ) -> Call[None]:
        """Give back an instance's uncommitted records, and let a waiting rebalance continue.

        Every partition continues at its committed offset, at this instance or at its next owner. An instance with
        `rebalance.timeout.ms` keeps its partitions in a rebalance until this request.
        """
        return build(
            f"POST /consumers/{segment(group)}/instances/{segment(instance)}/release",
            {"incarnation": incarnation, "sequence": sequence, "received": received},
            is_repeatable=False,
            shapes=(),
        )

    @route
    def remove_voter(self, broker_id: int) -> Call[api_types.VoterChangeData]:
        """Remove a voter from the quorum; it stays a broker.

        This switches off the automatic choice of voters. The request is safe to retry.
        """
        return build(f"DELETE /v3/clusters/-/quorum/voters/{segment(broker_id)}", shapes=("kind cluster_id voter_ids",))

    @route
    def repair_replicas(
        self, topic: str, partition: int, body: api_types.PartitionRepair | None = None
    ) -> Call[api_types.PartitionRepairData]:
        """Repair the known damage of a partition now, and show or accept what is lost."""
        return build(
            f"POST /v3/clusters/-/topics/{segment(topic)}/partitions/{segment(partition)}/replicas:repair",
            body=body,
            shapes=("topic_name partition_id state",),
        )

    @route
    def reset_consumer_group_offsets(
        self, group: str, body: api_types.GroupOffsetReset
    ) -> Call[api_types.ResetOffsetDataList]:
        """Reset the offsets of a group that has no members.

        Name the target with `to`, `offset`, `offsets`, `timestamp` or `shift`. A target outside a partition
        becomes its nearer end. Without `topics` and `partitions`, all partitions of the group's topics move.
        """
        return build(
            f"POST /v3/clusters/-/consumer-groups/{segment(group)}/offsets:reset",
            body=body,
            is_repeatable=False,
            shapes=("kind metadata data",),
        )

    @route
    def reset_share_group_offsets(
        self, group: str, body: api_types.GroupOffsetReset
    ) -> Call[api_types.ResetOffsetDataList]:
        """Reset the offsets of a share group that has no workers.

        The body is the same as for consumer groups. A reset forwards only finishes the jobs that it passes. A
        reset backwards or to `earliest` is a replay: every record from the new offset on becomes a job again. A
        group that does not exist is created.
        """
        return build(
            f"POST /v3/clusters/-/share-groups/{segment(group)}/offsets:reset",
            body=body,
            is_repeatable=False,
            shapes=("kind metadata data",),
        )

    @route
    def restore_named_share_group(self, body: api_types.NamedShareGroupRestore) -> Call[None]:
        """Like `offsets:restore`, but the body names the share group, so the name may be very long."""
        return build("POST /v3/clusters/-/share-groups:restore", body=body, shapes=())

    @route
    def restore_schedules(self, topic: str, body: bytes) -> Call[api_types.RestoredSchedules]:
        """Add a page of schedules from a backup, except those whose ids are in use.

        The client becomes the owner of the schedules, unless it has Alter on the cluster.
        """
        return build(
            f"POST /v3/clusters/-/topics/{segment(topic)}/schedules:restore",
            body=body,
            content_type="application/octet-stream",
            shapes=("restored_count",),
        )

    @route
    def restore_share_group_offsets(self, group: str, body: api_types.ShareGroupRestore) -> Call[None]:
        """Mark jobs as finished in a share group that has no workers, as `kraft restore` does."""
        return build(f"POST /v3/clusters/-/share-groups/{segment(group)}/offsets:restore", body=body, shapes=())

    @route
    def restore_user(self, body: api_types.RestoredUser) -> Call[api_types.UserData]:
        """Create a user from the password verifiers in a backup."""
        return build(
            "POST /v3/clusters/-/users:restore", body=body, is_repeatable=False, shapes=("kind metadata cluster_id",)
        )

    @route
    def resume_consumer_instance(
        self,
        group: str,
        instance: str,
        body: api_types.Resumption,
        *,
        incarnation: str | None = None,
        sequence: int | None = None,
        received: int | None = None,
    ) -> Call[api_types.ResumedInstance]:
        """Resume an instance with `numbered.requests` at its group's new coordinator.

        Send this after the error 40403. The instance keeps its partitions, and the group does not rebalance.
        """
        return build(
            f"POST /consumers/{segment(group)}/instances/{segment(instance)}/resume",
            {"incarnation": incarnation, "sequence": sequence, "received": received},
            body=body,
            is_repeatable=False,
            shapes=("incarnation",),
        )

    @route
    def retry_share_group_dead_letters(self, group: str, body: api_types.RetryRequest) -> Call[api_types.RetryResponse]:
        """Retry all or chosen dead letters: their original records become jobs again.

        Workers may keep running. A dead letter whose original record is gone stays, and the response names it.
        Filters need the permission to read the dead-letter queue, and must be repeated with each `cursor`.
        """
        return build(
            f"POST /v3/clusters/-/share-groups/{segment(group)}/dead-letters:retry",
            body=body,
            is_repeatable=False,
            shapes=("topic_name cleared_count kept",),
        )

    @route
    def run_share_group_jobs_now(self, group: str, body: api_types.RunNowRequest) -> Call[api_types.RunNowResponse]:
        """Make delayed jobs available now.

        Their next delivery counts as usual.
        """
        return build(
            f"POST /v3/clusters/-/share-groups/{segment(group)}/jobs:run-now",
            body=body,
            is_repeatable=False,
            shapes=("available_count skipped",),
        )

    @route
    def seek_consumer_instance(
        self,
        group: str,
        instance: str,
        body: api_types.InstanceOffsets,
        *,
        incarnation: str | None = None,
        sequence: int | None = None,
        received: int | None = None,
    ) -> Call[None]:
        """Seek to the given offsets."""
        return build(
            f"POST /consumers/{segment(group)}/instances/{segment(instance)}/positions",
            {"incarnation": incarnation, "sequence": sequence, "received": received},
            body=body,
            shapes=(),
        )

    @route
    def seek_consumer_instance_to_beginning(
        self,
        group: str,
        instance: str,
        body: api_types.InstancePartitions,
        *,
        incarnation: str | None = None,
        sequence: int | None = None,
        received: int | None = None,
    ) -> Call[None]:
        """Seek to the beginning of partitions."""
        return build(
            f"POST /consumers/{segment(group)}/instances/{segment(instance)}/positions/beginning",
            {"incarnation": incarnation, "sequence": sequence, "received": received},
            body=body,
            shapes=(),
        )

    @route
    def seek_consumer_instance_to_end(
        self,
        group: str,
        instance: str,
        body: api_types.InstancePartitions,
        *,
        incarnation: str | None = None,
        sequence: int | None = None,
        received: int | None = None,
    ) -> Call[None]:
        """Seek to the end of partitions."""
        return build(
            f"POST /consumers/{segment(group)}/instances/{segment(instance)}/positions/end",
            {"incarnation": incarnation, "sequence": sequence, "received": received},
            body=body,
            is_repeatable=False,
            shapes=(),
        )

    @route
    def stream_partition_records(
        self,
        topic: str,
        partition: int,
        *,
        isolation: Literal["read_committed", "read_uncommitted"] | None = None,
        contains: str | None = None,
        key: str | None = None,
        json: str | None = None,
        header: str | None = None,
        until: int | None = None,
        ignore_case: bool | None = None,
        offset: str | None = None,
        timestamp: int | None = None,
        timeout: int | None = None,
        max_records: int | None = None,
        format: Literal["auto", "binary", "decoded", "json", "schema", "string"] | None = None,
        search_decoded: bool | None = None,
        max_value_bytes: int | None = None,
        topic_id: str | None = None,
        last_event_id: str | None = None,
    ) -> Call[bytes]:
        """Follow or search the records of a partition.

        Sends records as they are written, as Server-Sent Events or as lines of JSON.
        """
        return build(
            f"GET /v3/clusters/-/topics/{segment(topic)}/partitions/{segment(partition)}/records:stream",
            {
                "isolation": isolation,
                "contains": contains,
                "key": key,
                "json": json,
                "header": header,
                "until": until,
                "ignore_case": ignore_case,
                "offset": offset,
                "timestamp": timestamp,
                "timeout": timeout,
                "max_records": max_records,
                "format": format,
                "search_decoded": search_decoded,
                "max_value_bytes": max_value_bytes,
                "topic_id": topic_id,
                "lastEventId": last_event_id,
            },
            accept="application/x-ndjson",
            is_repeatable=has_fixed_start(last_event_id or offset, timestamp, until),
            wait_s=min(15.0, (timeout or 0) / 1000) if timeout or not max_records else 15.0,
            shapes=(),
        )

    @route
    def stream_records(
        self,
        topic: str,
        *,
        isolation: Literal["read_committed", "read_uncommitted"] | None = None,
        contains: str | None = None,
        key: str | None = None,
        json: str | None = None,
        header: str | None = None,
        until: int | None = None,
        ignore_case: bool | None = None,
        offset: str | None = None,
        timestamp: int | None = None,
        timeout: int | None = None,
        max_records: int | None = None,
        format: Literal["auto", "binary", "decoded", "json", "schema", "string"] | None = None,
        search_decoded: bool | None = None,
        max_value_bytes: int | None = None,
        topic_id: str | None = None,
        last_event_id: str | None = None,
    ) -> Call[bytes]:
        """Follow or search the records of a topic.

        Sends records as they are written, as Server-Sent Events or as lines of JSON.
        """
        return build(
            f"GET /v3/clusters/-/topics/{segment(topic)}/records:stream",
            {
                "isolation": isolation,
                "contains": contains,
                "key": key,
                "json": json,
                "header": header,
                "until": until,
                "ignore_case": ignore_case,
                "offset": offset,
                "timestamp": timestamp,
                "timeout": timeout,
                "max_records": max_records,
                "format": format,
                "search_decoded": search_decoded,
                "max_value_bytes": max_value_bytes,
                "topic_id": topic_id,
                "lastEventId": last_event_id,
            },
            accept="application/x-ndjson",
            is_repeatable=has_fixed_start(last_event_id or offset, timestamp, until),
            wait_s=min(15.0, (timeout or 0) / 1000) if timeout or not max_records else 15.0,
            shapes=(),
        )

    @route
    def subscribe_consumer_instance(
        self,
        group: str,
        instance: str,
        body: api_types.NewSubscription,
        *,
        incarnation: str | None = None,
        sequence: int | None = None,
        received: int | None = None,
    ) -> Call[None]:
        """Subscribe an instance to topics, replacing its earlier subscription.

        The group shares the partitions of the topics among its members.
        """
        return build(
            f"POST /consumers/{segment(group)}/instances/{segment(instance)}/subscription",
            {"incarnation": incarnation, "sequence": sequence, "received": received},
            body=body,
            shapes=(),
        )

    @route
    def take_over_store(self, body: api_types.NewestCheckpoint) -> Call[api_types.OwnershipData]:
        """Make this cluster the owner of a lost cluster's remote storage.

        The last step of `kraft restore --take-over`. From then on this cluster writes and deletes there.
        """
        return build("POST /v3/clusters/-/remote-storage:take-over", body=body, shapes=("kind checkpoint",))

    @route
    def transfer_schedules(self, body: api_types.ScheduleTransfer) -> Call[api_types.TransferredSchedules]:
        """Transfer the pending schedules of one user to another user.

        The schedules keep their times and records, and the address by which ACLs for one host judge them.
        """
        return build("POST /v3/clusters/-/schedules:transfer", body=body, shapes=("transferred_count after",))

    @route
    def trim_partition(self, topic: str, partition: int, body: api_types.Trim) -> Call[api_types.TrimmedPartition]:
        """Delete the oldest records of a partition.

        Deletes the records below `before_offset`, or all records if `before_offset` is null.
        """
        return build(
            f"POST /v3/clusters/-/topics/{segment(topic)}/partitions/{segment(partition)}/records:trim",
            body=body,
            is_repeatable=False,
            shapes=("topic_name partition_id log_start_offset",),
        )

    @route
    def unsubscribe_consumer_instance(
        self,
        group: str,
        instance: str,
        *,
        incarnation: str | None = None,
        sequence: int | None = None,
        received: int | None = None,
    ) -> Call[None]:
        """End the subscription or the assignment of an instance."""
        return build(
            f"DELETE /consumers/{segment(group)}/instances/{segment(instance)}/subscription",
            {"incarnation": incarnation, "sequence": sequence, "received": received},
            shapes=(),
        )

    @route
    def update_access_control(self, body: api_types.NewAccessControl) -> Call[api_types.AccessControlData]:
        """Switch access control on or off, or only report what would be denied.

        `on` is refused if you could not switch it off again, unless `force` is true.
        """
        return build("PUT /v3/clusters/-/access-control", body=body, shapes=("kind metadata cluster_id",))

    @route
    def update_broker_config(self, broker_id: int, config: str, body: api_types.ConfigValue) -> Call[None]:
        """Change a setting of a broker while it runs."""
        return build(f"PUT /v3/clusters/-/brokers/{segment(broker_id)}/configs/{segment(config)}", body=body, shapes=())

    @route
    def update_broker_configs(self, broker_id: int, body: api_types.AlteredConfigs) -> Call[None]:
        """Change several settings of a broker while it runs, all or none."""
        return build(f"POST /v3/clusters/-/brokers/{segment(broker_id)}/configs:alter", body=body, shapes=())

    @route
    def update_cluster_config(self, config: str, body: api_types.ConfigValue) -> Call[None]:
        """Change a setting of all brokers while they run."""
        return build(f"PUT /v3/clusters/-/broker-configs/{segment(config)}", body=body, shapes=())

    @route
    def update_cluster_configs(self, body: api_types.AlteredConfigs) -> Call[None]:
        """Change several settings of all brokers while they run, all or none."""
        return build("POST /v3/clusters/-/broker-configs:alter", body=body, shapes=())

    @route
    def update_global_config(self, body: api_types.LevelUpdate) -> Call[api_types.UpdatedLevel]:
        """Set the default compatibility level."""
        return build("PUT /config", body=body, shapes=("", "compatibility", "normalize"))

    @route
    def update_global_mode(
        self, body: api_types.ModeUpdate, *, force: bool | None = None
    ) -> Call[api_types.CurrentMode]:
        """Set the default mode of subjects."""
        return build("PUT /mode", {"force": force}, body=body, shapes=("mode",))

    @route
    def update_group_config(self, group: str, config: str, body: api_types.ConfigValue) -> Call[None]:
        """Change a setting of a group."""
        return build(f"PUT /v3/clusters/-/groups/{segment(group)}/configs/{segment(config)}", body=body, shapes=())

    @route
    def update_group_config_batch(self, group: str, body: api_types.AlteredConfigs) -> Call[None]:
        """Change several settings of a group, all or none."""
        return build(f"POST /v3/clusters/-/groups/{segment(group)}/configs:alter", body=body, shapes=())

    @route
    def update_keeping(self, body: api_types.NewKeeping) -> Call[api_types.KeepingData]:
        """Configure the automatic repair of voters and replicas."""
        return build("PUT /v3/clusters/-/keeping", body=body, shapes=("kind cluster_id wanted_voters",))

    @route
    def update_metadata_version(self, body: api_types.NewMetadataVersion) -> Call[api_types.MetadataVersionData]:
        """Complete an upgrade: raise the version of the cluster's metadata.

        Nodes of older releases can't join the cluster from then on.
        """
        return build("PUT /v3/clusters/-/metadata-version", body=body, shapes=("kind metadata cluster_id",))

    @route
    def update_named_group_configs(self, body: api_types.NamedConfigChanges) -> Call[None]:
        """Like `configs:alter`, but the body names the group, so the name may be very long."""
        return build("POST /v3/clusters/-/group-configs:alter", body=body, shapes=())

    @route
    def update_partition_count(self, topic: str, body: api_types.GrownTopic) -> Call[api_types.TopicData]:
        """Add partitions to a topic.

        Records with a key may go to another partition from then on.
        """
        return build(
            f"PATCH /v3/clusters/-/topics/{segment(topic)}",
            body=body,
            is_repeatable=False,
            shapes=("kind metadata cluster_id",),
        )

    @route
    def update_quotas(self, body: api_types.AlteredQuotas) -> Call[None]:
        """Change quotas, all or none.

        Limits that the request does not name stay. `validate_only` only checks it. A quota that could never apply
        is refused, such as one for the user `*`.
        """
        return build("POST /v3/clusters/-/quotas:alter", body=body, shapes=())

    @route
    def update_reassignment(
        self, topic: str, partition: int, body: api_types.NewReplicas
    ) -> Call[api_types.ReassignmentData]:
        """Reassign a partition to other brokers, without downtime."""
        return build(
            f"PUT /v3/clusters/-/topics/{segment(topic)}/partitions/{segment(partition)}/reassignment",
            body=body,
            shapes=("kind metadata cluster_id",),
        )

    @route
    def update_reassignments(self, body: api_types.Reassignments) -> Call[api_types.ReassignmentOutcomes]:
        """Reassign many partitions, or cancel their reassignments."""
        return build("POST /v3/clusters/-/partitions:reassign", body=body, shapes=("successes failures",))

    @route
    def update_replication_throttle(
        self, body: api_types.NewReplicationThrottle
    ) -> Call[api_types.ReplicationThrottleData]:
        """Throttle reassignments: limit how fast a broker copies its new replicas.

        It does not slow down replicas that are in place, so a forgotten throttle does no harm.
        """
        return build("PUT /v3/clusters/-/replication-throttle", body=body, shapes=("kind metadata cluster_id",))

    @route
    def update_subject_config(self, subject: str, body: api_types.LevelUpdate) -> Call[api_types.UpdatedLevel]:
        """Set a subject's compatibility level."""
        return build(f"PUT /config/{segment(subject)}", body=body, shapes=("", "compatibility", "normalize"))

    @route
    def update_subject_mode(
        self, subject: str, body: api_types.ModeUpdate, *, force: bool | None = None
    ) -> Call[api_types.CurrentMode]:
        """Set the mode of a subject.

        IMPORT also needs `ALTER_CONFIGS` on the cluster.
        """
        return build(f"PUT /mode/{segment(subject)}", {"force": force}, body=body, shapes=("mode",))

    @route
    def update_topic_config(self, topic: str, config: str, body: api_types.ConfigValue) -> Call[None]:
        """Change a setting of a topic."""
        return build(f"PUT /v3/clusters/-/topics/{segment(topic)}/configs/{segment(config)}", body=body, shapes=())

    @route
    def update_topic_config_batch(self, topic: str, body: api_types.AlteredConfigs) -> Call[None]:
        """Change several settings of a topic, all or none."""
        return build(f"POST /v3/clusters/-/topics/{segment(topic)}/configs:alter", body=body, shapes=())

    @route
    def update_user_password(self, user: str, body: api_types.NewPassword) -> Call[None]:
        """Change a user's password."""
        return build(f"PUT /v3/clusters/-/users/{segment(user)}/password", body=body, shapes=())
