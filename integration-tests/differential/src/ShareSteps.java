package differential;

import static differential.Json.array;
import static differential.Json.object;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;

/** Fetches and acknowledges records in share sessions, and administers the offsets of share groups. */
final class ShareSteps {
    private static final String GROUP = "~g";
    private static final int RENEW = 4;

    private final World world;
    private final Draw draw;
    /** A session has one partition at a time: among several, Kafka divides the limits in the order of a hash table. */
    private final Map<String, TopicPartition> partitions = new HashMap<>();
    /** The ranges that each client has acquired and not acknowledged. */
    private final Map<String, Deque<long[]>> acquired = new HashMap<>();

    ShareSteps(World world) {
        this.world = world;
        draw = world.draw;
    }

    /** A subscription initializes the share partitions. This member stays as long as the consumers have sessions. */
    void join() {
        heartbeat(0);
    }

    void consume() {
        String client = "sharer" + draw.below(2);
        boolean opens = world.state.get(client + ".sessionEpoch").asInt() <= 0;
        TopicPartition previous = partitions.computeIfAbsent(client, key -> world.partition());
        boolean fetches = opens || draw.percent(acquired.getOrDefault(key(client, previous), new ArrayDeque<>()).isEmpty() ? 95 : 40);
        TopicPartition partition = fetches && draw.percent(opens ? 50 : 6) ? world.partition() : previous;
        partitions.put(client, partition);
        Deque<long[]> ranges = acquired.computeIfAbsent(key(client, partition), key -> new ArrayDeque<>());
        String api = fetches ? "ShareFetch" : "ShareAcknowledge";
        int version = world.version(api);
        // Kafka handles the two parts of a ShareFetch concurrently, so it may or may not return the records that it releases.
        List<Integer> types = fetches ? List.of(1, 1, 3) : List.of(1, 1, 2, 2, 2, 3, version >= 2 ? RENEW : 0);
        JsonNode batches = opens && !world.odd() || fetches && draw.flip() ? array() : acknowledgements(ranges, types);
        ObjectNode body = object("groupId", world.usually(GROUP, GROUP, GROUP, null), "memberId", memberId(client),
            "shareSessionEpoch", !opens && draw.percent(5) ? draw.of(-1, -1, 0) : world.near(client + ".sessionEpoch"),
            "isRenewAck", batches.findValues("acknowledgeTypes").stream().flatMap(Json::stream).anyMatch(type -> type.asInt() == RENEW)
                ^ world.odd(),
            "topics", World.byTopic(List.of(partition), "topicId partitions",
                unused -> object("partitionIndex", partition.partition(), "acknowledgementBatches", batches)));
        if (fetches) {
            body.setAll(object("maxWaitMs", draw.of(200, 200, FetchSteps.WAIT_MS), "minBytes", draw.of(0, 1, 1, 1, 500),
                "maxBytes", draw.of(1, 300, 1 << 20, 1 << 20), "maxRecords", draw.of(1, 3, 10, 500), "batchSize", draw.of(1, 4, 500),
                "shareAcquireMode", draw.below(2),
                "forgottenTopicsData", World.byTopic(partition.equals(previous) ? List.of() : List.of(previous), "topicId partitions")));
        }
        world.send(api, version, client, World.leader(partition), body);
        world.state.get(client + ".acquired")
            .forEach(range -> ranges.add(new long[] {range.get("firstOffset").asLong(), range.get("lastOffset").asLong()}));
    }

    /** The lock duration is short for one request. */
    void expireLocks() {
        world.configureGroup(GROUP, Map.of("share.record.lock.duration.ms", Integer.toString(World.EXPIRING_MS)));
        consume();
        world.awaitExpiry();
        world.configureGroup(GROUP, Map.of("share.record.lock.duration.ms", Integer.toString(World.LONG_MS)));
    }

    void administer() {
        String group = world.group();
        String to = "group " + group;
        if (draw.percent(70)) {
            // Kafka may not respond for a partition index that an existing topic lacks.
            List<TopicPartition> described = world.partitions(3).stream()
                .filter(each -> world.state.partitions().contains(each) || !world.state.topics.containsKey(each.topic())).toList();
            world.admin("DescribeShareGroupOffsets", to, "groups", array(object("groupId", group,
                "topics", draw.flip() ? null : World.byTopic(described, "topicName partitions"))));
            return;
        }
        stop();
        if (draw.percent(70)) {
            world.admin("AlterShareGroupOffsets", to, "groupId", group, "topics", World.byTopic(world.partitions(3), "topicName partitions",
                partition -> object("partitionIndex", partition.partition(), "startOffset", world.offset(partition))));
        } else {
            world.admin("DeleteShareGroupOffsets", to, "groupId", group,
                "topics", world.topics().stream().map(topic -> object("topicName", topic)));
        }
        join();
    }

    /** Closes the sessions, and usually empties the group. */
    private void stop() {
        for (String client : partitions.keySet()) {
            for (int node = 1; node <= world.nodes; node++) {
                world.send("ShareAcknowledge", 1, client, "node " + node,
                    object("groupId", GROUP, "memberId", memberId(client), "shareSessionEpoch", -1));
            }
        }
        acquired.clear();
        heartbeat(-1);
        world.members.getOrDefault(GROUP, List.of()).stream().distinct()
            .filter(client -> client.contains("share") && world.state.get(client + ".joined").asBoolean() && !world.odd())
            .forEach(client -> world.send("ShareGroupHeartbeat", 1, client, "group " + GROUP,
                MemberSteps.heartbeat("Share", GROUP, client).put("memberEpoch", -1)));
    }

    private void heartbeat(int epoch) {
        world.send("ShareGroupHeartbeat", 1, "subscriber", "group " + GROUP,
            object("groupId", GROUP, "memberId", "~subscriber", "memberEpoch", epoch, "subscribedTopicNames", World.TOPICS));
    }

    private String key(String client, TopicPartition partition) {
        return client + world.state.get(partition.topic() + ".id") + partition.partition();
    }

    private static String memberId(String client) {
        return new Uuid(1, client.hashCode()).toString();
    }

    private JsonNode acknowledgements(Deque<long[]> ranges, List<Integer> types) {
        List<JsonNode> batches = new ArrayList<>();
        for (int count = draw.between(1, 3); count > 0 && !ranges.isEmpty(); count--) {
            long[] range = draw.percent(80) ? ranges.removeFirst() : ranges.removeLast();
            long last = draw.percent(70) ? range[1] : range[0] + draw.below((int) (range[1] - range[0] + 1));
            if (last < range[1]) {
                ranges.add(new long[] {last + 1, range[1]});
            }
            int length = world.usually(draw.flip() ? 1 : (int) (last - range[0] + 1), 0, 2);
            batches.add(object("firstOffset", world.usually(range[0], 0L, last + 1), "lastOffset", world.usually(last, last + 1),
                "acknowledgeTypes", world.usually(draw.list(length, length, () -> draw.among(types)), List.of(5))));
        }
        batches.sort(Comparator.comparing(batch -> batch.get("firstOffset").asLong()));
        return Json.of(batches);
    }
}
