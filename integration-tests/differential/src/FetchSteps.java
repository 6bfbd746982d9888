package differential;

import static differential.Json.object;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.List;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;

/** Reads logs and their offsets, and deletes records. */
final class FetchSteps {
    /** Long enough to tell a request that waits from a slow one. */
    static final int WAIT_MS = 400;

    private final World world;
    private final Draw draw;
    private final List<Integer> sessionVersions;
    private int parked;

    FetchSteps(World world) {
        this.world = world;
        draw = world.draw;
        sessionVersions = draw.list(2, 2, () -> Math.max(7, world.version("Fetch")));
    }

    void fetch() {
        List<TopicPartition> partitions = world.odd() ? draw.list(2, 4, world::partition) : world.partitions(draw.of(1, 5));
        world.send("Fetch", world.version("Fetch"), "reader", draw.percent(15) ? world.anyNode() : world.leader(partitions),
            request(partitions).put("rackId", draw.of("", "", "", "r1", "r2", "x")));
    }

    void fetchInSession() {
        int number = draw.below(sessionVersions.size());
        String client = "session" + number;
        boolean isOpen = world.state.get(client + ".sessionId").asInt() != 0;
        List<TopicPartition> updated = isOpen && draw.percent(30) ? List.of() : draw.distinct(1, 4, world::partition);
        List<TopicPartition> forgotten = world.partitions(3).stream().filter(each -> !updated.contains(each) && draw.percent(40)).toList();
        ObjectNode body = request(updated);
        body.setAll(object("sessionId", world.usually("$" + client + ".sessionId", 0, 7),
            "sessionEpoch", world.usually(world.near(client + ".sessionEpoch"), 0, "$none.sessionEpoch -1"),
            "forgottenTopicsData", World.byTopic(forgotten, "topic topicId partitions")));
        if (world.nodes > 1) {
            // The node may be a follower, which learns the high watermark later. Unlike other fetches, this one cannot be repeated.
            world.execution.run(Step.action(Step.SLEEP, object("ms", WAIT_MS)));
        }
        world.send("Fetch", world.usually(sessionVersions.get(number), 12, 13), client, "node " + (1 + number % world.nodes), body);
    }

    /** A fetch at the end of a log, which a later step has to complete. */
    void park() {
        TopicPartition partition = world.partition();
        ObjectNode body = request(List.of(partition)).put("maxWaitMs", Step.PARKED_WAIT_MS).put("minBytes", draw.of(1, 1, 300));
        body.findParent("fetchOffset").put("fetchOffset", "$" + ClientState.key(partition) + ".end");
        world.send("Fetch", world.version("Fetch"), "waiter" + parked++, World.leader(partition), body);
    }

    void listOffsets() {
        List<TopicPartition> partitions = world.odd() ? draw.list(2, 4, world::partition) : world.partitions(3);
        world.admin("ListOffsets", world.leader(partitions), "replicaId", world.usually(-1, -2), "isolationLevel", draw.below(2),
            "timeoutMs", draw.of(0, 30_000), "topics", World.byTopic(partitions, "name partitions", partition -> object(
                "partitionIndex", partition.partition(), "currentLeaderEpoch", world.leaderEpoch(partition),
                "timestamp", draw.flip() ? draw.of(-1, -1, -2, -3, -3, -4, -5, -6, -7, 0, 1, Long.MAX_VALUE)
                    : "$history.start " + (draw.of(-9, -3, -1, 0, 0, 1) * Batches.TIME_UNIT_MS - draw.below(8)))));
    }

    void offsetForLeaderEpoch() {
        List<TopicPartition> partitions = world.partitions(3);
        world.admin("OffsetForLeaderEpoch", world.leader(partitions), "replicaId", draw.of(-1, -2),
            "topics", World.byTopic(partitions, "topic partitions", partition -> object("partition", partition.partition(),
                "currentLeaderEpoch", world.leaderEpoch(partition), "leaderEpoch", draw.between(-1, 3))));
    }

    void deleteRecords() {
        List<TopicPartition> partitions = world.partitions(2);
        world.admin("DeleteRecords", world.leader(partitions), "timeoutMs", draw.of(20_000, 30_000),
            "topics", World.byTopic(partitions, "name partitions",
                partition -> object("partitionIndex", partition.partition(), "offset", draw.percent(10) ? -1 : world.offset(partition))));
    }

    private ObjectNode request(List<TopicPartition> partitions) {
        ObjectNode body = object("maxWaitMs", draw.percent(15) ? WAIT_MS : world.usually(0, -1, 1), "isolationLevel", draw.below(2),
            "minBytes", world.usually(draw.of(0, 1, 1, 200, 3000), -1, Integer.MAX_VALUE), "maxBytes", limit(),
            "topics", World.byTopic(partitions, "topic topicId partitions", this::partition));
        if (world.odd()) {
            int replica = draw.of(-1, -2, 9);
            body.setAll(object("replicaId", replica, "replicaState", object("replicaId", replica, "replicaEpoch", draw.of(-1, 5)),
                "clusterId", draw.of(null, "other")));
        }
        return body;
    }

    private JsonNode partition(TopicPartition partition) {
        ObjectNode item = object("partition", partition.partition(), "fetchOffset", world.offset(partition), "partitionMaxBytes", limit(),
            "currentLeaderEpoch", world.leaderEpoch(partition));
        if (draw.percent(10)) {
            item.setAll(object("lastFetchedEpoch", draw.between(-1, 2), "logStartOffset", draw.of(-1, 0, 5),
                "highWatermark", draw.of(-1, 0), "replicaDirectoryId", draw.of(Uuid.ZERO_UUID, Uuid.ONE_UUID).toString()));
        }
        return item;
    }

    private int limit() {
        return draw.of(0, 1, draw.below(200), draw.below(1000), draw.below(5000), 1 << 20, 1 << 20, 1 << 20, Integer.MAX_VALUE);
    }
}
