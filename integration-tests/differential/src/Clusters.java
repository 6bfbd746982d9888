package differential;

import static differential.Json.array;
import static differential.Json.object;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.Function;
import java.util.stream.IntStream;

/** Kafka's cluster and Ottla's, in that order, with the same static settings. */
final class Clusters implements AutoCloseable {
    /** Each with the prefix of its broker settings. */
    private static final Map<String, String> INTERNAL_TOPICS = Map.of("__consumer_offsets", "offsets.topic",
        "__transaction_state", "transaction.state.log", "__share_group_state", "share.coordinator.state.topic");

    final List<Nodes> both;
    final JsonNode setup;
    final Options options;
    /** The dynamic broker settings that the current round has changed, by resource name. */
    private final Map<String, Set<String>> changed = new HashMap<>();

    Clusters(JsonNode setup, Options options) {
        this.setup = setup;
        this.options = options;
        JsonNode complete = Setup.complete(setup);
        both = Tasks.map(List.of("kafka", options.text("subject")), kind -> new Nodes(kind, complete, options));
        onBoth(side -> side.nodes.ids().size() == 1 ? object() : placeCoordinators(side));
    }

    /** Creates the internal topics with the same replicas on both sides, so that a restart moves the same coordinators. */
    private static JsonNode placeCoordinators(Side side) {
        int nodes = side.nodes.ids().size();
        side.await("all brokers register", () -> side.call("DescribeCluster", "node 1").path("brokers").size() == nodes);
        INTERNAL_TOPICS.forEach((topic, prefix) -> {
            int count = side.call("DescribeConfigs", "node 1", "resources", array(object("resourceType", Settings.BROKER.type,
                "resourceName", "1", "configurationKeys", array(prefix + ".num.partitions")))).findPath("value").asInt();
            JsonNode response = side.call("CreateTopics", "node 1", "topics", array(object(
                "name", topic, "numPartitions", -1, "replicationFactor", -1,
                "configs", Settings.configs(Map.of("cleanup.policy", topic.contains("share") ? "delete" : "compact",
                    "retention.ms", "-1", "compression.type", "producer")),
                "assignments", IntStream.range(0, count).mapToObj(index -> object("partitionIndex", index,
                    "brokerIds", IntStream.range(index, index + nodes).mapToObj(i -> 1 + i % nodes))))));
            if (response.findPath("errorCode").asInt(-1) != 0) {
                throw new Violation(side.nodes.kind, "internal topics can be created", response);
            }
        });
        return object();
    }

    /** Runs a step that affects all histories, and returns both responses. */
    List<JsonNode> apply(Step step) {
        if (step.is(Step.RESTART)) {
            return onBoth(side -> {
                side.nodes.restart(step.body());
                return object();
            });
        }
        String broker = step.body().get("resourceName").asText();
        changed.computeIfAbsent(broker, key -> new TreeSet<>()).addAll(step.body().findValuesAsText("name"));
        return onBoth(side -> side.normalizer.normalize(step,
            side.call("IncrementalAlterConfigs", "node " + (broker.isEmpty() ? 1 : broker), "resources", array(step.body()))));
    }

    void resetDynamicSettings() {
        Map.copyOf(changed).forEach((broker, names) -> apply(Step.action(Step.CONFIGURE_BROKERS,
            object("resourceType", Settings.BROKER.type, "resourceName", broker,
                "configs", names.stream().map(name -> object("name", name, "configOperation", 1, "value", null))))));
        changed.clear();
    }

    @Override
    public void close() {
        Tasks.each(both, Nodes::close);
    }

    private List<JsonNode> onBoth(Function<Side, JsonNode> action) {
        return Tasks.map(both, nodes -> {
            Side side = new Side(nodes, "h000000-", 0, new Uncertainty());
            try {
                JsonNode response = action.apply(side);
                new Settler(side).cluster();
                return response;
            } finally {
                side.disconnect();
            }
        });
    }
}
