package differential;

import static differential.Json.stream;

import com.fasterxml.jackson.databind.JsonNode;
import differential.Uncertainty.Cause;
import java.util.List;
import java.util.function.BiPredicate;
import java.util.regex.Pattern;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.kafka.common.TopicPartition;

/** The differences that do not fail a history. Each names its row in docs/reference/kafka-differences.md, which gives the reason. */
enum Tolerance {
    WORDING("Text of error messages and of the documentation of settings", false, (d, run) ->
        d.in("errorMessage", "batchIndexErrorMessage", "acknowledgeErrorMessage", "statusDetail", "documentation")),
    SERVER_ERROR("Invalid request that Kafka has no error code for", false, (d, run) ->
        d.are("UNKNOWN_SERVER_ERROR", "(?!NONE).+")),
    ERROR_ORDER("Request that is invalid in several ways", false, (d, run) ->
        d.step().is("Produce") && (d.are("(?!NONE).+", "INVALID_REQUIRED_ACKS") || d.are("RECORD_LIST_TOO_LARGE", "(?!NONE).+"))
            || d.are("INVALID_REQUEST|INVALID_GROUP_ID", "NOT_COORDINATOR")
            || d.step().name().endsWith("AlterConfigs") && (d.are("INVALID_.*", "UNKNOWN_TOPIC_OR_PARTITION")
                || d.are("INVALID_.*", "INVALID_.*") && d.sibling("resourceName").asText().matches("|.* .*")
                    && d.sibling("resourceType").asInt() != Settings.BROKER.type)
            || d.step().is("ConsumerGroupHeartbeat") && d.are("(?!NONE).+", "INVALID_REQUEST")
                && run.state().resolve(d.step().body().path("memberId")).asText().isEmpty()
            || d.involves("OFFSET_METADATA_TOO_LARGE") && !d.involves("NONE")),

    CREATED_SETTINGS("Settings in a CreateTopics response", false, (d, run) -> d.step().is("CreateTopics") && d.in("value")
        && (d.kafka().asText().replace(" ", "").equalsIgnoreCase(d.ottla().asText())
            || d.kafka().asText().matches(" ?[-+.e\\d]+ ?") && d.kafka().asDouble() == d.ottla().asDouble()
            || d.are("delete,delete", "delete") || d.in("[retention.ms]") && d.are("-3600000", "-1"))),
    OWN_GROUP_SETTINGS("Ottla's own settings of a group", false, (d, run) -> d.step().is("DescribeConfigs") && d.kafka().isMissingNode()
        && d.in("[ottla.share.dead.letters.fallback.enable]", "[ottla.share.retry.backoff.ms]")),
    OVERRIDDEN_SYNONYM("Static `log.retention.hours` or `log.roll.hours` under a dynamic value in milliseconds", false, (d, run) ->
        d.in("[log.retention.hours]", "[log.roll.hours]") && d.in("value") && d.are("168", ".*")
            && run.steps.stream().anyMatch(step -> step.isShared() && step.body().toString().matches(".*log.(retention|roll).ms.*"))),
    LIST_ITEMS("Spaces and empty items when appending to or subtracting from a list", true, (d, run) ->
        run.uncertainty.affects(d.step(), Cause.UNTRIMMED_LIST)
            && (d.in("value") && d.path().toString().matches(".*(policy|replicas)].*")
                || d.are("INVALID_CONFIG", "NONE") && d.step().body().findValuesAsText("configOperation").contains("2"))),
    LOCAL_RETENTION("Dynamic `log.local.retention.*` or `log.remote.copy.lag.*` above the retention", false, (d, run) ->
        onlyKafkaRejects(d, "log.(local.retention|remote.copy.lag).*Value must not")),
    REMOTE_THREADS("Dynamic thread counts of tiered storage", false, (d, run) -> onlyKafkaRejects(d, "thread count .* remote.log")),
    GROUP_SPELLING("`share.auto.offset.reset` in upper case; repeated item in `streams.rack.aware.assignment.tags`", false, (d, run) ->
        onlyKafkaRejects(d, "Earliest for configuration share.auto.offset.reset|duplicate tag keys")),
    LOST_CREDENTIAL("SCRAM user after another's deletion and a restart", true, (d, run) -> run.hasRestarted()
        && d.step().name().contains("Scram") && (d.are("RESOURCE_NOT_FOUND", "NONE") || d.isItem() && d.kafka().isMissingNode())),
    EMPTY_REASSIGNMENT("`allow_replication_factor_change` in the response to an empty reassignment", false, (d, run) ->
        d.in("allowReplicationFactorChange") && d.step().body().path("topics").isEmpty()),
    REMOVED_ELR("Replica that a reassignment removes", false, (d, run) -> d.in("eligibleLeaderReplicas") && d.ottla().isEmpty()
        && stream(d.kafka()).noneMatch(stream(d.sibling("replicaNodes")).toList()::contains)),
    MIN_ISR_DEFAULT("Cluster-wide AlterConfigs without `min.insync.replicas`, with eligible leader replicas (ELR)", false, (d, run) ->
        d.step().is("AlterConfigs") && d.in("[ 4]") && d.are("INVALID_CONFIG", "NONE")),

    STABLE_OFFSET_BELOW_START("DeleteRecords inside an open transaction", false, (d, run) ->
        d.in("lastStableOffset") && d.kafka().asLong() < d.ottla().asLong() && run.uncertainty.affects(d.step(), Cause.DELETE_RECORDS)
            && (d.ottla().equals(d.sibling("logStartOffset")) || d.step().version() < 5)
        || d.step().is("ListOffsets") && d.in("offset") && d.step().body().path("isolationLevel").asInt() == 1
            && d.kafka().asLong() >= 0 && d.kafka().asLong() < d.ottla().asLong() && inTopic(d, run, Cause.DELETE_RECORDS)
            && inTopic(d, run, Cause.TRANSACTIONS) && d.step().body().findValuesAsText("timestamp").contains("-1")
            && d.ottla().asLong() == run.state().get(d.path().get(1).replaceAll("[\\[\\]]", "") + "/" + d.sibling("partitionIndex")
                + ".start").asLong()),
    LOST_PRODUCERS("Producer whose records were all deleted before a restart", true, (d, run) ->
        inTopic(d, run, Cause.RELOADED_PRODUCERS) && (d.kafka().asLong() > d.ottla().asLong()
            && (d.in("lastStableOffset") || d.in("offset") && d.step().body().path("isolationLevel").asInt() == 1)
            || d.in("activeProducers") || d.are("NONE", "OUT_OF_ORDER_SEQUENCE_NUMBER|INVALID_PRODUCER_EPOCH|INVALID_TXN_STATE"))),
    IDLE_PRODUCERS("Idle time of a producer", true, (d, run) -> run.hasRestarted() && inTopic(d, run, Cause.NO_TIMESTAMPS, Cause.RETENTION)
        && (d.in("activeProducers") && d.kafka().isMissingNode() || d.in("baseOffset") && d.kafka().asLong() > d.ottla().asLong()
            || d.step().is("Produce") && d.are("NONE", "OUT_OF_ORDER_SEQUENCE_NUMBER|INVALID_PRODUCER_EPOCH"))),
    RECORD_ERRORS("Batch with many invalid records", false, (d, run) ->
        d.in("recordErrors") && d.path().get(d.path().size() - 1).matches("\\[\\d{3}]")),
    APPEND_TIME_FLAG("Produced batch with the LogAppendTime flag", true, (d, run) ->
        (d.are("INVALID_TIMESTAMP", ".+") || d.in(Connection.DISCONNECTED) && d.kafka().asBoolean())
            && d.step().body().findValuesAsText("defect").contains("appendTime")),
    STORED_RECORD_SIZE("Stored record above `max.decompressed.message.bytes`", false, (d, run) ->
        d.step().is("ListOffsets") && d.are("INVALID_RECORD", "NONE") && run.uncertainty.affects(d.step(), Cause.RECORD_SIZE_LIMIT)),
    SEARCHED_SEGMENT("Timestamp lookup behind a segment without timestamps, or whose matches are deleted", false, (d, run) ->
        d.step().is("ListOffsets") && !d.isErrorCode() && d.sibling("offset").asLong() == -1 && d.ottlaSibling("offset").asLong() > 0
            && inTopic(d, run, Cause.NO_TIMESTAMPS, Cause.DELETE_RECORDS)),
    OVERSIZED_DUPLICATE("Retry of a stored batch that exceeds the segment size", false, (d, run) ->
        d.are("RECORD_LIST_TOO_LARGE", "NONE") && d.ottlaSibling("logAppendTimeMs").asText().startsWith("start")),
    BEHIND_REJECTED("Idempotent batch behind one that got a temporary error", true, (d, run) ->
        d.step().is("Produce") && d.ottlaSibling("errorMessage").asText().endsWith("; retry it first")),
    UNKNOWN_AFTER_ELECTION("Batch of an unknown producer that does not start at sequence 0, soon after a leader change",
        true, (d, run) -> d.step().is("Produce") && d.are("NONE", "NOT_LEADER_OR_FOLLOWER")
            && d.step().body().findValues("sequence").stream().anyMatch(sequence -> !sequence.asText().equals("0"))
            && (run.hasRestarted() || run.steps.stream().anyMatch(step -> step.is("ElectLeaders", "AlterPartitionReassignments")))),
    EARLIER_DUPLICATE("Retry of a batch before the producer's last, after a restart or truncation", true, (d, run) ->
        d.are("OUT_OF_ORDER_SEQUENCE_NUMBER", "NONE") && d.ottlaSibling("logAppendTimeMs").asText().startsWith("start")),
    UNSTABLE_WAIT("`read_committed` Fetch beyond the last stable offset", false, (d, run) ->
        d.step().is("Fetch") && d.step().body().path("isolationLevel").asInt() == 1 && d.in("waited", Execution.PARKED)
            && d.ottla().asBoolean() && d.kafkaResponse().findParents("lastStableOffset").stream().anyMatch(partition ->
                partition.get("records").isEmpty() && !partition.get("lastStableOffset").equals(partition.get("highWatermark")))),
    ROLL_WAKES("Fetch that waits for `min_bytes` while a segment rolls", false, (d, run) ->
        d.step().is("Fetch") && d.step().parks() && hasRecords(d.kafkaResponse())
            && (d.in(Execution.PARKED) && d.ottla().asBoolean() || d.in("highWatermark", "lastStableOffset") && run.nodes() > 1)
            && d.kafkaResponse().findValues("bytes").stream().mapToInt(JsonNode::asInt).sum() < d.step().body().path("minBytes").asInt()),
    DELETION_WAKES("Waiting Fetch whose offset DeleteRecords passes", false, (d, run) ->
        d.step().is("Fetch") && d.in(Execution.PARKED) && run.current().is("DeleteRecords")
            && d.ottlaResponse().findValuesAsText("errorCode").contains("OFFSET_OUT_OF_RANGE")),
    EPOCH_WAKES("Waiting Fetch when a reassignment raises the leader epoch", false, (d, run) ->
        d.step().is("Fetch") && d.in(Execution.PARKED) && run.current().is("AlterPartitionReassignments")
            && d.ottlaResponse().findValuesAsText("errorCode").contains("FENCED_LEADER_EPOCH")),
    MOVED_EPOCH("Leader epoch without records after a directory move", false, (d, run) -> inTopic(d, run, Cause.DIRECTORY_MOVE)
        && (d.step().is("Fetch") && d.are("OFFSET_OUT_OF_RANGE", "NONE") && run.namesLostEpoch(d, "lastFetchedEpoch")
            || d.step().is("OffsetForLeaderEpoch") && d.are("-1", "\\d+") && run.namesLostEpoch(d, "leaderEpoch"))),
    RECREATED_ELSEWHERE("Topic of a fetch session that is recreated on other brokers", false, (d, run) ->
        d.step().is("Fetch") && (d.are("NOT_LEADER_OR_FOLLOWER", "INCONSISTENT_TOPIC_ID") && d.path().get(1).contains("(deleted)")
            || d.in("nodeEndpoints") && d.ottlaResponse().findValuesAsText("errorCode").contains("INCONSISTENT_TOPIC_ID"))),
    LARGE_BATCH_WAKES("Waiting Fetch whose `partition_max_bytes` is below `min_bytes`", false, (d, run) ->
        d.step().is("Fetch") && d.in(Execution.PARKED) && d.kafka().asBoolean()
            && d.step().body().findPath("partitionMaxBytes").asInt() < d.step().body().path("minBytes").asInt()),
    UNCHANGED_PARTITION("Partition without news in a share session's response", false, (d, run) -> d.isItem() && d.path().size() <= 4
        && d.step().is("ShareFetch", "ShareAcknowledge") && !acknowledges(d) && (isBlank(d.kafka()) || isBlank(d.ottla()))),
    FIRST_SEQUENCE("Producer's first transactional batch on a partition with a sequence above 0", true, (d, run) ->
        (d.step().version() >= 12 ? d.are("NONE", "OUT_OF_ORDER_SEQUENCE_NUMBER") : d.are("OUT_OF_ORDER_SEQUENCE_NUMBER", "NONE"))
            && d.step().body().hasNonNull("transactionalId") && run.steps.stream().anyMatch(earlier -> earlier.is("Produce")
                && earlier.body().hasNonNull("transactionalId") && earlier.version() >= 12 != d.step().version() >= 12)
            && d.step().body().findValuesAsText("sequence").stream().anyMatch(sequence -> sequence.matches(".* 1|[1-9]\\d*"))),
    STALE_VERIFICATION("Producer whose batch was rejected in an earlier epoch, with verification disabled", true, (d, run) ->
        d.are("OUT_OF_ORDER_SEQUENCE_NUMBER", "NONE") && d.step().version() < 12 && d.step().body().hasNonNull("transactionalId")
            && d.step().body().findValuesAsText("sequence").stream().allMatch(sequence -> sequence.endsWith(".sequence"))
            && run.hasDisabled("transaction.partition.verification.enable")),
    ABORTABLE_VERSION("Write to a partition that is not in the transaction, beside clients of other versions", false, (d, run) ->
        d.involves("TRANSACTION_ABORTABLE") && d.involves("INVALID_TXN_STATE") && d.step().is("Produce", "TxnOffsetCommit")
            && d.are(".*", d.step().version() >= (d.step().is("Produce") ? 11 : 4) ? "TRANSACTION_ABORTABLE" : "INVALID_TXN_STATE")),
    FOREIGN_LAST_MARKER("WriteTxnMarkers whose last marker has no local partition", true, (d, run) ->
        d.step().is("WriteTxnMarkers") && d.in("timedOut") && d.kafka().asBoolean() && hasForeignLastMarker(d)),
    REJECTED_BATCH_ADDS("Transactional batch to an internal topic or a non-leader, or with invalid `acks`", true, (d, run) ->
        d.step().is("DescribeTransactions") && run.failedWith("NOT_LEADER_OR_FOLLOWER")
            && d.in("topics", "transactionState", "transactionStartTimeMs")),

    UNSTORED_GROUP("Rejected commit to a new group; rejected JoinGroup to an empty group of another type", true, (d, run) ->
        World.ALL_GROUPS.stream().anyMatch(group -> run.uncertainty.has(group, Cause.UNSTORED_GROUP)
            && (group.equals(d.step().group()) || d.in("[" + group + "]")))),
    STATIC_REJOIN("Static member that rejoins with its own member id", true, (d, run) -> d.are("UNRELEASED_INSTANCE_ID", ".*")
        && d.sibling("errorMessage").asText().matches("Static member (\\S+) .* \\1 .*")),
    REMOVED_SYNC("Waiting SyncGroup of a member that LeaveGroup removes", true, (d, run) ->
        d.step().is("SyncGroup") && d.in(Execution.PARKED) && run.current().is("LeaveGroup")
            && d.ottlaSibling("errorCode").asText().equals("UNKNOWN_MEMBER_ID")),
    REJECTED_PENDING("New member that has its id when a classic group becomes full", true, (d, run) ->
        inGroup(d, run, Cause.GROUP_FULL)
            && (d.in(Execution.PARKED) && d.kafka().asBoolean() || d.are("PreparingRebalance", "CompletingRebalance"))),
    FAILED_UPGRADE("Classic group that cannot be upgraded", true, (d, run) ->
        d.in(Execution.PARKED) && run.current().is("ConsumerGroupHeartbeat")
            && run.failedWith("GROUP_ID_NOT_FOUND", "GROUP_MAX_SIZE_REACHED", "INVALID_REGULAR_EXPRESSION", "UNKNOWN_SERVER_ERROR")),
    STALE_UPGRADE("Upgrade of a classic group with a member that lacks its last protocol, or owns a deleted partition", true, (d, run) ->
        d.step().is("ConsumerGroupHeartbeat") && d.are("UNKNOWN_SERVER_ERROR", "NONE") && inGroup(d, run, Cause.UPGRADE)),
    STATIC_UPGRADE("Static or unsubscribed member that upgrades a classic group with unassigned partitions", true, (d, run) ->
        inGroup(d, run, Cause.STATIC_UPGRADE) && d.in("memberEpoch", "groupEpoch") && d.ottla().asInt() == d.kafka().asInt() + 1),
    FAILED_DOWNGRADE("Downgrade with a classic member whose subscription is malformed", true, (d, run) ->
        d.isErrorCode() && d.sibling("errorMessage").asText().startsWith("Cannot downgrade")),
    DOWNGRADE("Downgrade of a `consumer` group that is still reconciling", true, (d, run) -> inGroup(d, run, Cause.DOWNGRADE)
        && (d.in("leader", "skipAssignment", "assignment", "memberAssignment", "generationId") || d.are("Stable", "PreparingRebalance"))),
    PENDING_DOWNGRADE("First rebalance of a downgraded group", true, (d, run) -> inGroup(d, run, Cause.PENDING_DOWNGRADE)
        && (d.in("leader") && d.are(".+", ".+") || run.hasRestarted()
            && (d.are("Stable", "PreparingRebalance") || d.are("NONE", "REBALANCE_IN_PROGRESS")))),
    TOPOLOGY_COUNTS("Partition counts in StreamsGroupDescribe", false, (d, run) -> d.in("topology") && d.in("partitions")
        && (d.kafka().asInt() == 0 || !run.isAfterHeartbeat())),
    FIRST_TASK_OFFSETS("Task offsets in the heartbeat that creates a streams group", false, (d, run) ->
        d.in("taskOffsets", "taskEndOffsets") && d.kafka().isMissingNode() && inGroup(d, run, Cause.FIRST_TASK_OFFSETS)),
    RETURNED_TASK_OFFSETS("Task offsets of a static streams member that returns with its member id", false, (d, run) ->
        d.in("taskOffsets", "taskEndOffsets") && d.kafka().isMissingNode() && inGroup(d, run, Cause.RETURNED_MEMBER)),
    COMPLETED_SHUTDOWN("Shutdown request of a streams application whose static members have all left", false, (d, run) ->
        d.step().is("StreamsGroupHeartbeat") && d.path().equals(List.of("status", "[4]")) && d.ottla().isMissingNode()
            && inGroup(d, run, Cause.ALL_LEFT)),
    ENDPOINTS_NOT_READY("Endpoints of a streams group whose topics are missing or do not match", true, (d, run) ->
        d.are("UNKNOWN_SERVER_ERROR", "NONE") && (d.step().is(Step.STABILIZE) || !d.ottlaSibling("status").isEmpty())),
    DEPARTED_ENDPOINT("Streams member with an endpoint that leaves", false, (d, run) -> inGroup(d, run, Cause.DEPARTED_ENDPOINT)
        && (d.in("endpointInformationEpoch") && d.ottla().asInt() > d.kafka().asInt()
            || d.path().equals(List.of("partitionsByUserEndpoint")) && (d.kafka().isNull() || run.hasRestarted()
                || !d.step().body().has("endpointInformationEpoch") || d.step().body().path("memberEpoch").asText().equals("0")))),
    LOADED_ENDPOINTS("Streams endpoints after the coordinator has moved or restarted", false, (d, run) -> run.hasRestarted()
        && (d.in("endpointInformationEpoch") && d.ottla().asInt() > d.kafka().asInt()
            || d.path().equals(List.of("partitionsByUserEndpoint")) && d.kafka().isNull())),
    JOINED_ENDPOINTS("Joining streams member whose endpoint epoch equals the group's", false, (d, run) ->
        d.path().equals(List.of("partitionsByUserEndpoint")) && d.kafka().isNull()
            && d.step().body().path("memberEpoch").asText("0").equals("0")),
    REPEATED_ASSIGNMENT("Heartbeat with the previous member epoch, or with other tasks or partitions than the assigned ones", false,
        (d, run) -> d.step().name().endsWith("GroupHeartbeat") && d.path().size() == 1 && d.kafka().isNull()
            && d.in("assignment", "activeTasks", "standbyTasks", "warmupTasks")
            && (!hasCurrentEpoch(d.step()) || Json.first(d.step().body(), "topicPartitions", "activeTasks").isArray())),
    SHARED_PROCESS("Streams member that returns in a process which has one of its tasks", true, (d, run) ->
        inGroup(d, run, Cause.SHARED_PROCESS) && isReconciliation(d)),
    MERGED_MEMBERS("Consumer group member that joins again with the instance id of another member", true, (d, run) ->
        inGroup(d, run, Cause.MERGED_MEMBERS) && d.in("groupEpoch", "assignmentEpoch", "memberEpoch")
            && d.ottla().asInt() > d.kafka().asInt()),
    REJECTED_INSTANCE("Streams member that is rejected for a duplicate instance id", true, (d, run) ->
        inGroup(d, run, Cause.REJECTED_INSTANCE) && (d.in("groupEpoch", "memberEpoch") && d.kafka().asInt() > d.ottla().asInt()
            || d.in("activeTasks", "standbyTasks") && d.kafka().isEmpty() || d.in("groupState") && d.involves("Reconciling"))),
    LOADED_ASSIGNMENT("Streams group that is `Assigning` when its coordinator loads it", true, (d, run) -> run.hasRestarted()
        && (d.step().is("StreamsGroupDescribe") || d.sibling("groupType").asText().equals("streams"))
        && d.are("Assigning", "Reconciling")),
    NOT_READY_FILTER("ListGroups with the state filter `NotReady`", false, (d, run) -> d.step().is("ListGroups")
        && d.ottla().path("groupState").asText().equals("NotReady") && d.step().body().toString().contains("NotReady")),
    REMOVED_TASK("Streams member that reports a task beyond the partition count", true, (d, run) ->
        onlyKafkaRejects(d, "^Task ")),
    CHAINED_REPARTITION("Repartition topic that is not co-partitioned, downstream of topics with different partition counts", true,
        (d, run) -> run.uncertainty.has(run.current().group(), Cause.CHAINED_REPARTITION)
            && (d.step().is("Metadata") && d.in("partitions") && d.kafka().isMissingNode() || d.in("status", "state", "assigned"))),
    UNRELATED_COUNT("Repartition topics that are co-partitioned only with each other", true, (d, run) ->
        run.uncertainty.has(run.current().group(), Cause.UNRELATED_COUNT)
            && (d.step().is("Metadata") && d.isItem() || d.in("status", "state", "assigned"))),
    FIRST_ENDPOINT_EPOCH("Endpoint epoch when a streams group replaces an empty classic group", true, (d, run) ->
        d.in("endpointInformationEpoch") && d.are("1", "0") && d.sibling("memberEpoch").asInt() <= 2),
    SHARE_DELETED_TOPIC("Unknown or deleted topic in a share session", false, (d, run) -> d.step().is("ShareFetch")
        && d.ottlaResponse().findValuesAsText("errorCode").contains("UNKNOWN_TOPIC_ID")
        && (d.are("(?!NONE).+", "UNKNOWN_TOPIC_ID") || d.in("waited") && !namesLiveTopic(d, run)
            || d.isItem() && d.path().get(1).contains("(deleted)"))),
    SHARE_UNKNOWN_TOPIC("Unknown or deleted topic in a share session", true, (d, run) -> d.step().is("ShareFetch", "ShareAcknowledge")
        && d.ottlaResponse().findValuesAsText("errorCode").contains("UNKNOWN_TOPIC_ID") && d.are("UNKNOWN_SERVER_ERROR", "NONE")),
    SHARE_REMOVED_REPLICA("Acknowledgement to a broker that no longer has the replica", false, (d, run) ->
        acknowledges(d) && !d.ottlaResponse().path("nodeEndpoints").isEmpty()
            && (d.are("UNKNOWN_TOPIC_OR_PARTITION", "NOT_LEADER_OR_FOLLOWER")
                || d.in("nodeEndpoints") && d.kafkaResponse().findValuesAsText("errorCode").contains("UNKNOWN_TOPIC_OR_PARTITION"))),
    SHARE_OVERLAP("Record that one request renews and also acknowledges", true, (d, run) ->
        d.are("NONE", "INVALID_RECORD_STATE") && d.step().body().path("isRenewAck").asBoolean() && hasOverlap(d.step())),
    SHARE_EPOCH("Altering or deleting a share group's offsets", false, (d, run) ->
        inGroup(d, run, Cause.SHARE_OFFSETS_CHANGED) && d.in("groupEpoch", "assignmentEpoch", "memberEpoch", "leaderEpoch")),
    SHARE_NEGATIVE_PARTITION("Negative partition in AlterShareGroupOffsets", true, (d, run) ->
        d.are("UNKNOWN_SERVER_ERROR", "NONE") && d.sibling("errorMessage").asText().contains("invalid partitionId")),
    SHARE_LAG("Lag of a share partition that starts outside the log", false, (d, run) -> d.in("lag")
        && (d.are("-.*", "0") && d.sibling("startOffset").asLong() > 0 || d.are(".*", "-1") && d.sibling("startOffset").asLong() < -1
            || d.ottla().asLong() >= 0 && d.ottla().asLong() < d.kafka().asLong()
            && inTopic(d, run, Cause.DELETE_RECORDS, Cause.RETENTION))),
    SHARE_LOG_START("Share partition whose acquired records are deleted", true, (d, run) ->
        run.uncertainty.affects(d.step(), Cause.DELETE_RECORDS, Cause.RETENTION)
            && (d.in("startOffset") && d.ottla().asLong() > d.kafka().asLong() || d.are("INVALID_RECORD_STATE", "NONE"))),
    SHARE_NO_OFFSETS("DeleteShareGroupOffsets for a group that never had offsets", false, (d, run) ->
        d.step().is("DeleteShareGroupOffsets") && d.kafkaResponse().path("responses").isEmpty()
            && d.ottla().path("errorCode").asText().equals("UNKNOWN_TOPIC_OR_PARTITION")),
    SHARE_RESET("`share.auto.offset.reset=by_duration` without a record that recent", true, (d, run) ->
        d.step().is("ShareFetch") && (d.are("OFFSET_NOT_AVAILABLE", "NONE")
            || d.kafka().findValuesAsText("errorCode").contains("OFFSET_NOT_AVAILABLE"))),
    SHARE_ACKNOWLEDGING("ShareFetch with acknowledgements", false, (d, run) -> d.in("waited") && d.are("true", "false") && acknowledges(d)),
    SHARE_EMPTY_WAIT("ShareFetch whose first read acquires nothing", false, (d, run) ->
        d.step().is("ShareFetch") && d.in("waited") && d.are("false", "true") && !hasRecords(d.kafkaResponse())
            && !d.kafkaResponse().findValuesAsText("errorCode").contains("NOT_LEADER_OR_FOLLOWER")),
    SHARE_EMPTY_READ("ShareFetch whose first read acquires nothing", true, (d, run) -> d.step().is("ShareFetch") && !d.isErrorCode()
        && !hasRecords(d.kafkaResponse()) && hasRecords(d.ottlaResponse()) && !d.kafkaResponse().path("waited").asBoolean()
        && run.uncertainty.affects(d.step(), Cause.DELETE_RECORDS, Cause.TRANSACTIONS)),
    SHARE_MARKERS("Transaction markers in a share partition", true, (d, run) ->
        d.step().is("ShareFetch") && !d.isErrorCode() && acquiresMarker(d.kafkaResponse())),
    SHARE_TRIMMED("Acquired records that are a small part of their batches", false, (d, run) -> d.step().is("ShareFetch") && d.in("records")
        && d.kafkaResponse().findValues("acquiredRecords").equals(d.ottlaResponse().findValues("acquiredRecords"))
        && recordBytes(d.ottlaResponse()) < recordBytes(d.kafkaResponse())),
    SHARE_START("Described start offset of a share partition", false, (d, run) ->
        d.step().is("DescribeShareGroupOffsets", "ReadShareGroupStateSummary") && d.in("startOffset", "deliveryCompleteCount")
            && d.sibling("startOffset").asLong() >= 0 && d.sibling("startOffset").asLong() < d.ottlaSibling("startOffset").asLong()
            && d.sibling("lag").equals(d.ottlaSibling("lag"))),
    SHARE_REDELIVERY("Number of records per redelivery to a share consumer", true, (d, run) -> d.in("acquiredRecords")
        && (d.in("lastOffset") || d.isItem() && !d.path().get(d.path().size() - 1).equals("[0]"))
        && run.uncertainty.has(d.step().group(), Cause.REDELIVERY)),

    // Two Kafka clusters would differ in these too.
    ACQUISITION("Records that a share consumer acquires from such logs", true, (d, run) ->
        (run.uncertainty.affects(d.step(), Cause.COMPACTION, Cause.RETENTION) || run.uncertainty.affects(d.step(), Cause.LAYOUT)
            && hasRecords(d.kafkaResponse()) == hasRecords(d.ottlaResponse()))
            && (d.in("acquiredRecords", "startOffset", "lag") || d.step().is("ShareFetch") && d.isItem() && !d.in("records"))),
    SHARE_LOADING("First response of a share session", true, (d, run) -> d.step().is("ShareFetch")
        && run.state().get(d.step().client() + ".sessionEpoch").asInt() == 1 && !hasErrors(d.ottlaResponse())
        && (d.isItem() && d.kafkaResponse().path("responses").isEmpty()
            || d.in("waited") && d.kafka().asBoolean() && hasRecords(d.kafkaResponse())
                && Math.min(d.step().body().path("minBytes").asInt(), d.step().body().path("maxBytes").asInt()) <= 1)),
    LAYOUT("Batch sizes and segment boundaries", false, (d, run) ->
        run.uncertainty.affects(d.step(), Cause.LAYOUT) && isAmountRead(d) && (hasRecords(d.ottlaResponse())
            || !hasRecords(d.kafkaResponse()) || d.step().body().path("minBytes").asInt() > 1)),
    SIZE_LIMIT("Batch sizes and segment boundaries", true, (d, run) ->
        run.uncertainty.affects(d.step(), Cause.LAYOUT) && d.involves("MESSAGE_TOO_LARGE", "RECORD_LIST_TOO_LARGE")),
    CLEANUP("Progress of compaction and retention", false, (d, run) ->
        run.uncertainty.affects(d.step(), Cause.COMPACTION, Cause.RETENTION) && (isAmountRead(d)
            || d.step().is("ListOffsets") && !d.isErrorCode() && !asksOnlyForEnd(d) || d.in("logStartOffset", "lowWatermark"))
        || run.uncertainty.affects(d.step(), Cause.RETENTION) && (d.involves("OFFSET_OUT_OF_RANGE")
            || d.in("lastStableOffset", "divergingEpoch", "activeProducers") || d.step().is("OffsetForLeaderEpoch") && !d.isErrorCode())),
    UNSAVED_LOG_START("Log start offset after a crash", true, (d, run) -> d.in("logStartOffset")
        && d.kafka().asLong() < d.ottla().asLong() && inTopic(d, run, Cause.RELOADED_PRODUCERS)
        && run.steps.stream().anyMatch(step -> step.body().path("kill").asBoolean())),
    ELECTION("New leader of a classic group, and a tie among protocols or assignors", true, (d, run) ->
        inGroup(d, run, Cause.ELECTION) && (d.in("leader", Execution.PARKED, "groupState", "skipAssignment"))
            || inGroup(d, run, Cause.TIE) && d.in("protocolName", "assignorName") && d.are("[a-z]+", "[a-z]+")),
    ASSIGNMENT("Choice among valid assignments", false, (d, run) ->
        inGroup(d, run, Cause.ASSIGNMENT, Cause.ASSIGNMENT_TIME) && isReconciliation(d)),
    ASSIGNMENT_TIME("Delayed assignments", false, (d, run) ->
        inGroup(d, run, Cause.ASSIGNMENT_TIME) && d.in("groupEpoch", "assignmentEpoch", "groupState", "status")),
    STALE_EPOCH("Requests that depend on such an assignment", true, (d, run) ->
        inGroup(d, run, Cause.ASSIGNMENT, Cause.ASSIGNMENT_TIME, Cause.SHARE_OFFSETS_CHANGED)
            && (d.involves("FENCED_MEMBER_EPOCH", "STALE_MEMBER_EPOCH", "ILLEGAL_GENERATION") && !hasCurrentEpoch(d.step())
                || d.involves("INVALID_REQUEST") && !hasCurrentEpoch(d.step())
                    && Json.first(d.step().body(), "topicPartitions", "activeTasks").isTextual()
                || d.involves("REBALANCE_IN_PROGRESS") || d.involves("ILLEGAL_GENERATION") && inGroup(d, run, Cause.DOWNGRADE))
            || inGroup(d, run, Cause.ASSIGNMENT_TIME) && d.involves("GROUP_SUBSCRIBED_TO_TOPIC")),
    LISTED_STATE("Requests that depend on such an assignment", false, (d, run) -> d.step().is("ListGroups") && World.ALL_GROUPS.stream()
        .anyMatch(group -> d.in("[" + group + "]") && run.uncertainty.has(group, Cause.ASSIGNMENT, Cause.ASSIGNMENT_TIME))),
    MIXED_FACTOR("Replication factor of added partitions, if the topic's partitions differ in it", true, (d, run) ->
        d.step().is("CreatePartitions") && d.involves("INVALID_REPLICA_ASSIGNMENT") && d.involves("NONE")
            && run.state().get(d.sibling("name").asText() + ".factors").asInt() > 1),
    PLACEMENT("Reported controller, and placement of automatically created topics", false, (d, run) -> run.nodes() > 1
        && (d.in("controllerId") || d.path().toString().matches(".*-(repartition|changelog)-.*")
            && d.in("leaderId", "leaderEpoch", "replicaNodes", "isrNodes")));

    /** Whether the sides are in different states afterwards. */
    final boolean diverges;
    private final String row;
    private final BiPredicate<Difference, Execution> applies;

    Tolerance(String row, boolean diverges, BiPredicate<Difference, Execution> applies) {
        this.row = row;
        this.diverges = diverges;
        this.applies = applies;
    }

    /** The entry that explains the difference, or null. */
    static Tolerance of(Difference difference, Execution execution) {
        return Stream.of(values()).filter(tolerance -> tolerance.applies.test(difference, execution)).findFirst().orElse(null);
    }

    static void checkDocumented(String compatibility) {
        for (Tolerance tolerance : values()) {
            if (!compatibility.contains("\n| " + tolerance.row + " |")) {
                throw new IllegalStateException("kafka-differences.md has no row \"" + tolerance.row + "\"; add it or remove " + tolerance);
            }
        }
    }

    /** Whether the request has several markers, and Ottla reports each partition of the last one as not local. */
    private static boolean hasForeignLastMarker(Difference d) {
        JsonNode markers = d.step().body().path("markers");
        return markers.size() > 1 && stream(markers.get(markers.size() - 1).path("topics")).allMatch(topic -> {
            JsonNode results = d.ottlaResponse().findPath("[" + topic.path("name").asText() + "]").path("partitions");
            return stream(topic.path("partitionIndexes")).map(index -> results.path("[" + index + "]").path("errorCode").asText())
                .allMatch("UNKNOWN_TOPIC_OR_PARTITION"::equals);
        });
    }

    private static boolean inGroup(Difference d, Execution run, Cause... any) {
        return run.uncertainty.has(d.step().group(), any);
    }

    private static boolean inTopic(Difference d, Execution run, Cause... any) {
        return d.path().stream().anyMatch(item -> run.uncertainty.has(item.replaceAll("^\\[|(-\\d+)?]$", ""), any));
    }

    private static boolean namesLiveTopic(Difference d, Execution run) {
        return stream(d.step().body().path("topics")).anyMatch(topic -> run.state().partitions().contains(new TopicPartition(
            run.state().topicName(run.state().resolve(topic)), topic.findPath("partitionIndex").asInt())));
    }

    private static boolean hasErrors(JsonNode response) {
        return !response.findValuesAsText("errorCode").stream().allMatch("NONE"::equals);
    }

    private static boolean onlyKafkaRejects(Difference d, String message) {
        return d.are("INVALID_.*", "NONE") && Pattern.compile(message).matcher(d.sibling("errorMessage").asText()).find();
    }

    private static boolean hasCurrentEpoch(Step step) {
        return step.body().toString().contains(".memberEpoch\"");
    }

    private static boolean acknowledges(Difference d) {
        return d.step().body().findValue("acknowledgeTypes") != null;
    }

    private static boolean hasOverlap(Step step) {
        JsonNode batches = step.body().findPath("acknowledgementBatches");
        return IntStream.range(1, batches.size())
            .anyMatch(i -> batches.get(i).path("firstOffset").asLong() == batches.get(i - 1).path("lastOffset").asLong());
    }

    private static boolean hasRecords(JsonNode response) {
        return response.findValue("codec") != null;
    }

    private static long recordBytes(JsonNode response) {
        return response.findValues("bytes").stream().mapToLong(JsonNode::asLong).sum();
    }

    private static boolean acquiresMarker(JsonNode response) {
        return response.findParents("marker").stream().mapToLong(batch -> batch.path("last").asLong()).anyMatch(offset ->
            response.findParents("firstOffset").stream()
                .anyMatch(range -> range.path("firstOffset").asLong() <= offset && offset <= range.path("lastOffset").asLong()));
    }

    private static boolean asksOnlyForEnd(Difference d) {
        JsonNode request = d.step().body();
        return request.path("isolationLevel").asInt() == 0 && request.findValuesAsText("timestamp").stream().allMatch("-1"::equals);
    }

    /** Whether this is a topic or partition of a response, without records or errors. */
    private static boolean isBlank(JsonNode item) {
        return item.isObject() && !hasRecords(item) && !hasErrors(item);
    }

    private static boolean isAmountRead(Difference d) {
        return d.in("partitionSize")
            || d.step().is("Fetch", "ShareFetch") && d.in("records", "abortedTransactions", "waited", Execution.PARKED)
            || d.step().is("Fetch") && !d.step().isReadOnly() && d.isItem();
    }

    private static boolean isReconciliation(Difference d) {
        return d.in("assignment", "targetAssignment", "memberAssignment", "memberMetadata", "metadata", "memberEpoch", "generationId",
            "activeTasks", "standbyTasks", "warmupTasks", "partitionsByUserEndpoint", "endpointInformationEpoch")
            && !d.step().is("OffsetFetch") || d.in("groupState") && d.involves("Reconciling");
    }
}
