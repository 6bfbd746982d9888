package differential;

import static differential.Json.array;
import static differential.Json.object;
import static differential.Json.stream;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;

/** Waits for the work that a cluster does after its response, so that the next step meets the same state on both sides. */
final class Settler {
    /** A transaction with a timeout up to this is left to expire. */
    static final int EXPIRING_MS = 700;

    private final Side side;
    private final Map<String, JsonNode> ongoing = new HashMap<>();
    private final Map<String, JsonNode> lastStarts = new HashMap<>();
    private long barriers;

    Settler(Side side) {
        this.side = side;
    }

    /** Waits until each broker has applied the committed metadata, and all replicas are in sync. */
    void metadata() {
        barrier();
        if (side.nodes.ids().size() > 1) {
            side.await("reassignments complete and replicas join the ISR", () -> {
                JsonNode moving = side.call("ListPartitionReassignments", "node 1");
                return moving.path("errorCode").asInt(-1) == 0 && ownTopics(moving).isEmpty() && isInSync(ownTopics(allTopics()));
            });
            barrier();
        }
        side.state.learnTopics(ownTopics(allTopics()));
        LogObserver logs = new LogObserver(side);
        side.state.partitions().forEach(partition -> side.await("each leader serves its partition", () -> logs.awaitEnd(partition) >= 0));
    }

    /** Waits until the cluster is whole and every coordinator has loaded. */
    void cluster() {
        for (int type = 0; type <= 2; type++) {
            Step find = Step.probe("FindCoordinator", "node 1",
                object("keyType", type, "coordinatorKeys", array("g:" + Uuid.ONE_UUID + ":0")));
            side.await("coordinators are available", () -> side.call(find).at("/coordinators/0/errorCode").asInt(-1) == 0);
        }
        side.await("all brokers are in sync", () -> {
            JsonNode metadata = allTopics();
            return metadata.path("brokers").size() == side.nodes.ids().size() && isInSync(stream(metadata.path("topics")).toList());
        });
        barrier();
        for (int node : side.nodes.ids()) {
            side.await("coordinators load", () -> Stream.of(side.call("ListGroups", "node " + node),
                side.call("ListTransactions", "node " + node), side.call("InitProducerId", "node " + node, "transactionalId", null))
                .allMatch(response -> response.path("errorCode").asInt(-1) == 0));
        }
    }

    /** Waits for the markers of a transaction that ends, and enters its outcome in the ledger. */
    void transaction(String id) {
        side.await("a transaction completes", () -> {
            JsonNode now = side.call(describeTransaction(id)).at("/transactionStates/0");
            String state = now.path("transactionState").asText();
            if (state.equals("Ongoing")) {
                ongoing.put(id, now);
                return now.get("transactionTimeoutMs").asInt() > EXPIRING_MS;
            } else if (state.startsWith("Prepare")) {
                return false;
            }
            JsonNode start = now.path("transactionStartTimeMs");
            boolean isNew = !start.equals(lastStarts.put(id, start)) && !ongoing.containsKey(id);
            if (isNew && state.equals("CompleteAbort") && now.get("transactionTimeoutMs").asInt() <= EXPIRING_MS) {
                // On a slow machine, the transaction expires before the first description lists its partitions.
                for (TopicPartition partition : side.state.partitions()) {
                    side.ledger.endTransaction(partition, now.get("producerId").asLong(), false);
                    new LogObserver(side).awaitEnd(partition);
                }
            }
            JsonNode ended = Objects.requireNonNullElse(ongoing.remove(id), object());
            for (JsonNode topic : ownTopics(ended)) {
                for (JsonNode index : topic.get("partitions")) {
                    TopicPartition partition = new TopicPartition(topic.get("topic").asText(), index.asInt());
                    side.ledger.endTransaction(partition, ended.get("producerId").asLong(), state.equals("CompleteCommit"));
                    new LogObserver(side).awaitEnd(partition);
                }
            }
            return true;
        });
    }

    void replicaMoves(String to) {
        side.await("replicas move between log directories", () -> stream(side.call("DescribeLogDirs", to, "topics", null).path("results"))
            .flatMap(directory -> ownTopics(directory).stream())
            .noneMatch(topic -> topic.findValuesAsText("isFutureKey").contains("true")));
    }

    static Step describeTransaction(String id) {
        return Step.probe("DescribeTransactions", "transaction " + id, object("transactionalIds", array(id)));
    }

    /**
     * Kafka describes new metadata before it has acted on it, but acts on one update before it reads the next. So once the
     * second of two changes is visible, everything before the first has taken effect. The changes are to an unused quota.
     */
    private void barrier() {
        String entity = "__barrier-" + side.prefix;
        for (int change = 0; change < 2; change++) {
            double value = System.currentTimeMillis() * 1000.0 + ++barriers % 1000;
            JsonNode entry = object("entity", array(object("entityType", "user", "entityName", entity)),
                "ops", array(object("key", "request_percentage", "value", value)));
            side.await("the controller accepts changes",
                () -> side.call("AlterClientQuotas", "node 1", "entries", array(entry)).at("/entries/0/errorCode").asInt(-1) == 0);
            JsonNode filter = array(object("entityType", "user", "match", entity));
            for (int node : side.nodes.ids()) {
                side.await("metadata reaches every broker", () ->
                    side.call("DescribeClientQuotas", "node " + node, "components", filter).findPath("value").asDouble() == value);
            }
        }
    }

    private JsonNode allTopics() {
        return side.call("Metadata", "node 1", "topics", null);
    }

    private static List<JsonNode> ownTopics(JsonNode response) {
        return stream(response.path("topics")).filter(topic -> Json.first(topic, "name", "topic").asText().startsWith("~")).toList();
    }

    private static boolean isInSync(List<JsonNode> topics) {
        return topics.stream().flatMap(topic -> stream(topic.get("partitions"))).allMatch(partition ->
            partition.get("leaderId").asInt() > 0 && partition.get("isrNodes").size() == partition.get("replicaNodes").size());
    }
}
