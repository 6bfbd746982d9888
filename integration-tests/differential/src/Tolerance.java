package differential;

import static differential.Json.stream;

import com.fasterxml.jackson.databind.JsonNode;
import differential.Uncertainty.Cause;
import java.util.List;
import java.util.function.BiPredicate;
import java.util.stream.Stream;

/** The differences that do not fail a history. Each names its row in docs/COMPATIBILITY.md, which gives the reason. */
enum Tolerance {
    WORDING("Text of error messages and of the documentation of settings", false, (d, run) ->
        d.in("errorMessage", "batchIndexErrorMessage", "acknowledgeErrorMessage", "statusDetail", "documentation")),
    SERVER_ERROR("Invalid request that Kafka has no error code for", false, (d, run) ->
        d.are("UNKNOWN_SERVER_ERROR", "(?!NONE).+")),
    ERROR_ORDER("Request that is invalid in several ways", false, (d, run) ->
        d.step().is("Produce") && (d.are("(?!NONE).+", "INVALID_REQUIRED_ACKS") || d.are("RECORD_LIST_TOO_LARGE", "(?!NONE).+"))
            || d.are("INVALID_REQUEST|INVALID_GROUP_ID", "NOT_COORDINATOR")
            || d.step().name().endsWith("AlterConfigs") && d.are("INVALID_.*", "UNKNOWN_TOPIC_OR_PARTITION")),

    CREATED_SETTINGS("Settings in a CreateTopics response", false, (d, run) -> d.step().is("CreateTopics") && d.in("value")
        && (d.kafka().asText().replace(" ", "").equalsIgnoreCase(d.ottla().asText())
            || d.kafka().asText().matches(" ?[-+.e\\d]+ ?") && d.kafka().asDouble() == d.ottla().asDouble()
            || d.are("delete,delete", "delete") || d.in("[retention.ms]") && d.are("-3600000", "-1"))),
    LIST_ITEMS("Spaces and empty items when appending to or subtracting from a list", true, (d, run) ->
        run.uncertainty.affects(d.step(), Cause.UNTRIMMED_LIST) && (d.in("[cleanup.policy]") && d.in("value")
            || d.are("INVALID_CONFIG", "NONE") && d.step().body().findValuesAsText("configOperation").contains("2"))),
    LOCAL_RETENTION("Dynamic `log.local.retention.*` above the total retention", false, (d, run) ->
        d.are("INVALID_REQUEST", "NONE") && d.sibling("errorMessage").asText().matches(".*log.local.retention.*Value must not.*")),
    REMOVED_ELR("Replica that a reassignment removes", false, (d, run) -> d.in("eligibleLeaderReplicas") && d.ottla().isEmpty()
        && stream(d.kafka()).noneMatch(stream(d.sibling("replicaNodes")).toList()::contains)),
    MIN_ISR_DEFAULT("Cluster-wide AlterConfigs without `min.insync.replicas`, with eligible leader replicas (ELR)", false, (d, run) ->
        d.step().is("AlterConfigs") && d.in("[ 4]") && d.are("INVALID_CONFIG", "NONE")),

    STABLE_OFFSET_BELOW_START("DeleteRecords inside an open transaction", false, (d, run) ->
        d.in("lastStableOffset") && d.kafka().asLong() < d.ottla().asLong() && run.uncertainty.affects(d.step(), Cause.DELETE_RECORDS)
            && (d.ottla().equals(d.sibling("logStartOffset")) || d.step().version() < 5)),
    RECORD_ERRORS("Batch with many invalid records", false, (d, run) ->
        d.in("recordErrors") && d.path().get(d.path().size() - 1).matches("\\[\\d{3}]")),
    STORED_RECORD_SIZE("Stored record above `max.decompressed.message.bytes`", false, (d, run) ->
        d.step().is("ListOffsets") && d.are("INVALID_RECORD", "NONE") && run.uncertainty.affects(d.step(), Cause.RECORD_SIZE_LIMIT)),
    OVERSIZED_DUPLICATE("Retry of a stored batch that exceeds the segment size", false, (d, run) ->
        d.are("RECORD_LIST_TOO_LARGE", "NONE") && d.ottlaSibling("logAppendTimeMs").asText().startsWith("start")),
    UNSTABLE_WAIT("`read_committed` Fetch beyond the last stable offset", false, (d, run) ->
        d.step().is("Fetch") && d.step().body().path("isolationLevel").asInt() == 1 && d.in("waited", Execution.PARKED)
            && d.ottla().asBoolean() && d.kafkaResponse().findParents("lastStableOffset").stream().anyMatch(partition ->
                partition.get("records").isEmpty() && !partition.get("lastStableOffset").equals(partition.get("highWatermark")))),
    ROLL_WAKES("Fetch that waits for `min_bytes` while a segment rolls", false, (d, run) ->
        d.step().is("Fetch") && d.in(Execution.PARKED) && d.ottla().asBoolean() && hasRecords(d.kafkaResponse())
            && d.kafkaResponse().findValues("bytes").stream().mapToInt(JsonNode::asInt).sum() < d.step().body().path("minBytes").asInt()),
    LARGE_BATCH_WAKES("Waiting Fetch whose `partition_max_bytes` is below `min_bytes`", false, (d, run) ->
        d.step().is("Fetch") && d.in(Execution.PARKED) && d.kafka().asBoolean()
            && d.step().body().findPath("partitionMaxBytes").asInt() < d.step().body().path("minBytes").asInt()),
    NON_REPLICA("Follower's Fetch with a leader error", false, (d, run) ->
        d.step().is("Fetch") && d.step().body().findPath("replicaId").asInt(-1) >= 0 && d.in("nodeEndpoints")),
    NON_REPLICA_EPOCH("Fetch with a diverging epoch from a broker that is not a replica", false, (d, run) ->
        d.step().is("Fetch") && d.step().body().findPath("replicaId").asInt() > run.nodes()
            && d.step().body().findValue("lastFetchedEpoch") != null && d.are("UNKNOWN_LEADER_EPOCH|NOT_LEADER_OR_FOLLOWER", ".+")
            && d.ottlaSibling("records").isEmpty()),
    EMPTY_SESSION("Fetch that opens a session without partitions", true, (d, run) ->
        d.in("sessionId") && d.are("set", "0") && d.step().body().path("topics").isEmpty()),
    UNCHANGED_PARTITION("Partition without news in a session's response", false, (d, run) -> d.isItem() && d.path().size() <= 4
        && (d.step().is("Fetch") && !d.step().isReadOnly() && isBlank(d.ottla())
            || d.step().is("ShareFetch", "ShareAcknowledge") && !acknowledges(d) && (isBlank(d.kafka()) || isBlank(d.ottla())))),
    SESSION_ORDER("Consumer's fetch session with more records than fit", false, (d, run) -> d.step().is("Fetch")
        && !d.step().isReadOnly() && isAmountRead(d) && run.uncertainty.has(d.step().client(), Cause.SEVERAL_PARTITIONS)
        && hasRecords(d.kafkaResponse()) && hasRecords(d.ottlaResponse())),
    FIRST_SEQUENCE("Producer's first transactional batch on a partition with a sequence above 0, Produce v12+", true, (d, run) ->
        d.are("NONE", "OUT_OF_ORDER_SEQUENCE_NUMBER") && d.step().version() >= 12 && d.step().body().hasNonNull("transactionalId")
            && d.step().body().findValuesAsText("sequence").stream().anyMatch(sequence -> sequence.matches(".* 1|[1-9]\\d*"))),
    REJECTED_BATCH_ADDS("Transactional batch to an internal topic or a non-leader, or with invalid `acks`", true, (d, run) ->
        d.step().is("DescribeTransactions") && run.failedWith("NOT_LEADER_OR_FOLLOWER", "INVALID_REQUIRED_ACKS")
            && d.in("topics", "transactionState", "transactionStartTimeMs")),

    UNSTORED_GROUP("Rejected commit to a new group; rejected JoinGroup to an empty group of another type", true, (d, run) ->
        Stream.of("~g", "~h", "~unknown").anyMatch(group -> run.uncertainty.has(group, Cause.UNSTORED_GROUP)
            && (group.equals(d.step().group()) || d.in("[" + group + "]")))),
    STATIC_REJOIN("Static member that rejoins with its own member id", true, (d, run) -> d.are("UNRELEASED_INSTANCE_ID", ".*")
        && d.sibling("errorMessage").asText().matches("Static member (\\S+) .* \\1 .*")),
    FAILED_UPGRADE("Classic group that cannot be upgraded", true, (d, run) ->
        d.in(Execution.PARKED) && run.current().is("ConsumerGroupHeartbeat")
            && run.failedWith("GROUP_ID_NOT_FOUND", "GROUP_MAX_SIZE_REACHED")),
    DOWNGRADE("Downgrade of a `consumer` group that is still reconciling", true, (d, run) -> inGroup(d, run, Cause.DOWNGRADE)
        && (d.in("leader", "skipAssignment", "assignment", "memberAssignment", "generationId") || d.are("Stable", "PreparingRebalance"))),
    TOPOLOGY_COUNTS("Partition counts in StreamsGroupDescribe", false, (d, run) -> d.in("topology") && d.in("partitions")),
    FIRST_TASK_OFFSETS("Task offsets in the heartbeat that creates a streams group", false, (d, run) ->
        d.in("taskOffsets", "taskEndOffsets") && d.kafka().isMissingNode()),
    ENDPOINTS_NOT_READY("Endpoints of a streams group whose topics are missing or do not match", true, (d, run) ->
        d.are("UNKNOWN_SERVER_ERROR", "NONE") && (d.step().is(Step.STABILIZE) || !d.ottlaSibling("status").isEmpty())),
    DEPARTED_ENDPOINT("Streams member with an endpoint that leaves", false, (d, run) -> inGroup(d, run, Cause.DEPARTED_ENDPOINT)
        && (d.in("endpointInformationEpoch") || d.path().equals(List.of("partitionsByUserEndpoint")))),
    NOT_READY_FILTER("ListGroups with the state filter `NotReady`", false, (d, run) -> d.step().is("ListGroups")
        && d.ottla().path("groupState").asText().equals("NotReady") && d.step().body().toString().contains("NotReady")),
    REMOVED_TASK("Streams member that reports a task beyond the partition count", true, (d, run) ->
        d.are("INVALID_REQUEST", "NONE") && d.sibling("errorMessage").asText().startsWith("Task ")),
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
        && (d.are("(?!NONE).+", "UNKNOWN_TOPIC_ID") || d.in("waited"))),
    SHARE_UNKNOWN_TOPIC("Unknown or deleted topic in a share session", true, (d, run) -> d.step().is("ShareFetch")
        && d.ottlaResponse().findValuesAsText("errorCode").contains("UNKNOWN_TOPIC_ID") && d.are("UNKNOWN_SERVER_ERROR", "NONE")),
    SHARE_EPOCH("Altering or deleting a share group's offsets", false, (d, run) ->
        inGroup(d, run, Cause.SHARE_OFFSETS_CHANGED) && d.in("groupEpoch", "assignmentEpoch", "memberEpoch", "leaderEpoch")),
    SHARE_RESET("`share.auto.offset.reset=by_duration` without a record that recent", true, (d, run) ->
        d.step().is("ShareFetch") && d.are("OFFSET_NOT_AVAILABLE", "NONE")),
    SHARE_ACKNOWLEDGING("ShareFetch with acknowledgements", false, (d, run) -> d.in("waited") && d.are("true", "false") && acknowledges(d)),
    SHARE_EMPTY_WAIT("ShareFetch whose first read acquires nothing", false, (d, run) ->
        d.step().is("ShareFetch") && d.in("waited") && d.are("false", "true") && !hasRecords(d.kafkaResponse())),
    SHARE_EMPTY_READ("ShareFetch whose first read acquires nothing", true, (d, run) -> d.step().is("ShareFetch") && !d.isErrorCode()
        && !hasRecords(d.kafkaResponse()) && hasRecords(d.ottlaResponse())
        && run.uncertainty.affects(d.step(), Cause.DELETE_RECORDS, Cause.TRANSACTIONS)),
    SHARE_REDELIVERY("Number of records per redelivery to a share consumer", true, (d, run) -> d.in("acquiredRecords")
        && (d.in("lastOffset") || d.isItem() && !d.path().get(d.path().size() - 1).equals("[0]"))
        && run.uncertainty.has(d.step().group(), Cause.REDELIVERY)),

    // Two Kafka clusters would differ in these too.
    ACQUISITION("Records that a share consumer acquires from such logs", true, (d, run) ->
        (run.uncertainty.affects(d.step(), Cause.COMPACTION, Cause.RETENTION) || run.uncertainty.affects(d.step(), Cause.LAYOUT)
            && hasRecords(d.kafkaResponse()) == hasRecords(d.ottlaResponse()))
            && (d.in("acquiredRecords", "startOffset", "lag") || d.step().is("ShareFetch") && d.isItem() && !d.in("records"))),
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
    ELECTION("New leader of a classic group, and a tie among protocols or assignors", true, (d, run) ->
        inGroup(d, run, Cause.ELECTION) && (d.in("leader", Execution.PARKED, "groupState", "skipAssignment"))
            || inGroup(d, run, Cause.TIE) && d.in("protocolName", "assignorName") && d.are("[a-z]+", "[a-z]+")),
    ASSIGNMENT("Choice among valid assignments", false, (d, run) ->
        inGroup(d, run, Cause.ASSIGNMENT, Cause.ASSIGNMENT_TIME) && isReconciliation(d)),
    ASSIGNMENT_TIME("Delayed assignments", false, (d, run) ->
        inGroup(d, run, Cause.ASSIGNMENT_TIME) && d.in("groupEpoch", "assignmentEpoch", "groupState", "status")),
    STALE_EPOCH("Requests that depend on such an assignment", true, (d, run) ->
        inGroup(d, run, Cause.ASSIGNMENT, Cause.ASSIGNMENT_TIME, Cause.SHARE_OFFSETS_CHANGED)
            && d.involves("FENCED_MEMBER_EPOCH", "STALE_MEMBER_EPOCH", "ILLEGAL_GENERATION", "REBALANCE_IN_PROGRESS")
            || inGroup(d, run, Cause.ASSIGNMENT_TIME) && d.involves("GROUP_SUBSCRIBED_TO_TOPIC")),
    LISTED_STATE("Requests that depend on such an assignment", false, (d, run) -> d.step().is("ListGroups") && World.GROUPS.stream()
        .anyMatch(group -> d.in("[" + group + "]") && run.uncertainty.has(group, Cause.ASSIGNMENT, Cause.ASSIGNMENT_TIME))),
    PLACEMENT("Placement of coordinators and of automatically created topics", false, (d, run) -> run.nodes() > 1
        && (d.in("controllerId") || d.step().is("FindCoordinator") && !d.isErrorCode()
            || d.step().is("ListGroups", "ListTransactions") && d.isItem() && !d.path().get(1).contains(d.step().to().split(" ")[1])
            || d.path().toString().matches(".*-(repartition|changelog)-.*")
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
                throw new IllegalStateException("COMPATIBILITY.md has no row \"" + tolerance.row + "\"; add it or remove " + tolerance);
            }
        }
    }

    private static boolean inGroup(Difference d, Execution run, Cause... any) {
        return run.uncertainty.has(d.step().group(), any);
    }

    private static boolean acknowledges(Difference d) {
        return d.step().body().findValue("acknowledgeTypes") != null;
    }

    private static boolean hasRecords(JsonNode response) {
        return response.findValue("codec") != null;
    }

    private static boolean asksOnlyForEnd(Difference d) {
        JsonNode request = d.step().body();
        return request.path("isolationLevel").asInt() == 0 && request.findValuesAsText("timestamp").stream().allMatch("-1"::equals);
    }

    /** Whether this is a topic or partition of a response, without records or errors. */
    private static boolean isBlank(JsonNode item) {
        return item.isObject() && !hasRecords(item) && item.findValuesAsText("errorCode").stream().allMatch("NONE"::equals);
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
