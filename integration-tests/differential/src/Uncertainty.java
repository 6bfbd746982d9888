package differential;

import static differential.Json.stream;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.EnumSet;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;

/** The topics and groups of a history for which a tolerated difference may occur. A cause stays once it has applied. */
final class Uncertainty {
    enum Cause {
        COMPACTION,
        TOMBSTONE_EXPIRY,
        RETENTION,
        /** Batch sizes depend on the compression library, or segment boundaries on the clock. */
        LAYOUT,
        SMALL_SEGMENTS,
        APPEND_TIME,
        DELETE_RECORDS,
        DIRECTORY_MOVE,
        TRANSACTIONS,
        /** A request had a list with spaces or without items. */
        UNTRIMMED_LIST,
        /** Records of a share group may be available behind acquired ones. */
        REDELIVERY,
        /** The final state of cleanup depends on when it ran. */
        CLEANUP_ORDER,
        /** The assignors chose different valid assignments. */
        ASSIGNMENT,
        /** Assignments are computed in the background or after a delay. */
        ASSIGNMENT_TIME,
        /** A classic group may have chosen a new leader among several members. */
        ELECTION,
        /** The group has had several members, whose votes may be tied. */
        TIE,
        /** A streams group has lost a member that had an endpoint. */
        DEPARTED_ENDPOINT,
        /** A consumer group became classic while it was reconciling, or through a static member's JoinGroup. */
        DOWNGRADE,
        /** A member of a streams group with standby tasks has joined again, in the process of another member. */
        SHARED_PROCESS,
        /** A member of a consumer group has joined again, with the instance id of another member. */
        MERGED_MEMBERS,
        /** A streams group has rejected a second member with a known instance id. */
        REJECTED_INSTANCE,
        UPGRADE,
        /** A member of the consumer protocol has replaced a static member of a classic group, or joined one without topics. */
        STATIC_UPGRADE,
        /** A rejected request has created or removed an empty group in Kafka's memory. */
        UNSTORED_GROUP,
        SHARE_OFFSETS_CHANGED,
        /** The heartbeat that created a streams group had task offsets. */
        FIRST_TASK_OFFSETS,
        /** Repartition topics are co-partitioned only with each other, and another one has an explicit partition count. */
        UNRELATED_COUNT,
        /** A node restarted after the log start offset may have advanced. */
        RELOADED_PRODUCERS,
        /** A classic group has rejected a member for its size. */
        GROUP_FULL,
        /** A share group has fetched with an offset reset other than "earliest". */
        SHARE_LATE_START,
        /** A consumer group became classic, and began its first rebalance. */
        PENDING_DOWNGRADE,
        /** A segment may hold only records without a timestamp. */
        NO_TIMESTAMPS,
        /** A static member has left and rejoined with the same member id. */
        RETURNED_MEMBER,
        /** Since its last shutdown request, a group has had only static members that had left. Another request ends this cause. */
        ALL_LEFT,
        RECORD_SIZE_LIMIT,
        /** A subtopology reads a repartition topic and another topic, and writes a repartition topic. */
        CHAINED_REPARTITION
    }

    /** No history takes this long. */
    private static final long HISTORY_MS = 600_000;

    private final Map<String, Set<Cause>> causes = new HashMap<>();
    private final Map<String, JsonNode> settings = new HashMap<>();
    private final Map<String, Long> retentionMs = new HashMap<>();
    private final Map<String, String> offsetResets = new HashMap<>();
    /** The names that each fetch session and share group has used. */
    private final Map<String, Set<String>> sessions = new HashMap<>();

    boolean has(String name, Cause... any) {
        return Stream.of(any).anyMatch(causes.getOrDefault(name, Set.of())::contains);
    }

    /** Whether a cause applies to something that the step names, or that its session named before. */
    boolean affects(Step step, Cause... any) {
        return Stream.concat(step.names().stream(), sessions.getOrDefault(session(step), Set.of()).stream())
            .anyMatch(name -> has(name, any));
    }

    void add(String name, Cause cause, boolean applies) {
        if (applies) {
            causes.computeIfAbsent(name, key -> EnumSet.noneOf(Cause.class)).add(cause);
        }
    }

    void remove(String name, Cause cause) {
        causes.getOrDefault(name, EnumSet.noneOf(Cause.class)).remove(cause);
    }

    boolean mayExpire(String topic, long timestamp) {
        long ms = retentionMs.getOrDefault(topic, Long.MAX_VALUE);
        return ms < 0 || System.currentTimeMillis() - timestamp >= ms;
    }

    void learn(Step step) {
        JsonNode body = step.body();
        if (step.is("ShareFetch", "ShareAcknowledge") || step.is("Fetch") && !step.isReadOnly()) {
            sessions.computeIfAbsent(session(step), key -> new HashSet<>()).addAll(step.names());
            add(step.group(), Cause.SHARE_LATE_START, !"earliest".equals(offsetResets.get(step.group())));
            add(step.group(), Cause.REDELIVERY, body.path("shareAcquireMode").asInt() == 1
                || body.findValues("acknowledgeTypes").toString().contains("2"));
        }
        add("~g", Cause.REDELIVERY, body.toString().contains("share.record.lock.duration.ms"));
        for (String topic : step.names()) {
            add(topic, Cause.RETENTION, body.findValuesAsText("time").contains("epoch"));
            add(topic, Cause.NO_TIMESTAMPS, body.findValuesAsText("time").contains("none"));
            add(topic, Cause.TRANSACTIONS, body.findValuesAsText("transactional").contains("true"));
            add(topic, Cause.DELETE_RECORDS, step.is("DeleteRecords"));
            add(topic, Cause.DIRECTORY_MOVE, step.is("AlterReplicaLogDirs"));
            add(topic, Cause.UNTRIMMED_LIST, body.findValuesAsText("value").stream().anyMatch(value -> value.matches("|.*, .*")));
        }
        add(step.group(), Cause.ASSIGNMENT_TIME, !step.body().path("subscribedTopicRegex").asText("").isEmpty());
        add(step.group(), Cause.SHARE_OFFSETS_CHANGED, step.is("AlterShareGroupOffsets", "DeleteShareGroupOffsets"));
        step.body().at("/topology/subtopologies").forEach(subtopology -> learnSubtopology(step, subtopology));
    }

    private void learnSubtopology(Step step, JsonNode subtopology) {
        JsonNode repartitioned = subtopology.path("repartitionSourceTopics");
        add(step.group(), Cause.CHAINED_REPARTITION, !repartitioned.isEmpty() && subtopology.has("repartitionSinkTopics")
            && repartitioned.size() + subtopology.path("sourceTopics").size() > 1);
        long explicit = step.body().get("topology").findValues("partitions").stream().filter(count -> count.asInt() > 0).count();
        for (JsonNode group : subtopology.path("copartitionGroups")) {
            JsonNode indexes = group.path("repartitionSourceTopics");
            add(step.group(), Cause.UNRELATED_COUNT, group.path("sourceTopics").isEmpty() && !indexes.isEmpty()
                && stream(indexes).filter(index -> repartitioned.path(index.asInt()).path("partitions").asInt() > 0).count() < explicit);
        }
    }

    void learnRestart() {
        settings.keySet().forEach(topic -> add(topic, Cause.RELOADED_PRODUCERS, has(topic, Cause.DELETE_RECORDS, Cause.RETENTION)));
    }

    /** Takes a topic's settings as a side describes them. */
    void learnTopic(String topic, JsonNode values) {
        String policy = values.path("cleanup.policy").asText();
        boolean compacts = policy.contains("compact");
        add(topic, Cause.COMPACTION, compacts);
        add(topic, Cause.TOMBSTONE_EXPIRY, values.path("delete.retention.ms").asLong() < HISTORY_MS);
        add(topic, Cause.APPEND_TIME, values.path("message.timestamp.type").asText().equals("LogAppendTime"));
        add(topic, Cause.LAYOUT, !values.path("compression.type").asText().matches("producer|uncompressed")
            || values.path("segment.ms").asLong() < HISTORY_MS || values.path("segment.jitter.ms").asLong() > 1);
        add(topic, Cause.SMALL_SEGMENTS, values.hasNonNull("internal.segment.bytes") || values.path("segment.bytes").asInt() < 1 << 24
            || values.path("segment.index.bytes").asInt() < 1 << 16);
        add(topic, Cause.RECORD_SIZE_LIMIT, values.path("max.decompressed.message.bytes").asInt() < 1 << 24);
        boolean bySize = values.path("retention.bytes").asLong() >= 0;
        long ms = values.path("retention.ms").asLong();
        if (policy.contains("delete") && (bySize || ms >= 0)) {
            retentionMs.merge(topic, bySize ? -1 : ms, Math::min);
            add(topic, Cause.RETENTION, bySize || ms < Duration.ofDays(1).toMillis());
        }
        JsonNode previous = settings.put(topic, values);
        add(topic, Cause.CLEANUP_ORDER, previous != null && !previous.equals(values) || compacts
            && (has(topic, Cause.RECORD_SIZE_LIMIT) || values.path("min.cleanable.dirty.ratio").asDouble() > 0
                || values.path("max.compaction.lag.ms").asLong() < Long.MAX_VALUE));
    }

    void learnGroup(String group, JsonNode values) {
        offsetResets.put(group, values.path("share.auto.offset.reset").asText());
        values.properties().forEach(setting -> add(group, Cause.ASSIGNMENT_TIME,
            setting.getKey().matches(".*(assignment.interval|rebalance.delay).ms") && setting.getValue().asInt() > 0
                || setting.getKey().endsWith("offload.enable") && setting.getValue().asBoolean()));
    }

    private static String session(Step step) {
        return step.name().contains("Share") ? step.group() : step.client();
    }
}
