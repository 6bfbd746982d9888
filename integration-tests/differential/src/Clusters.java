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

/** Kafka's cluster and Ottla's, in that order, with the same static settings. */
final class Clusters implements AutoCloseable {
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
        onBoth(side -> object());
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
