package differential;

import static differential.Json.array;
import static differential.Json.object;
import static differential.Json.stream;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.TextNode;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import org.apache.kafka.common.TopicPartition;

/** One history's clients of one cluster. In its requests and responses, "~" stands for the history's prefix of names. */
final class Side {
    static final int TIMEOUT_MS = 20_000;

    final Nodes nodes;
    final String prefix;
    final ClientState state;
    final Uncertainty uncertainty;
    final Ledger ledger;
    final Normalizer normalizer;
    private final Map<String, Connection> connections = new ConcurrentHashMap<>();

    Side(Nodes nodes, String prefix, long startMs, Uncertainty uncertainty) {
        this.nodes = nodes;
        this.prefix = prefix;
        this.uncertainty = uncertainty;
        state = new ClientState(prefix, startMs);
        ledger = new Ledger(nodes.kind, state, uncertainty);
        normalizer = new Normalizer(nodes, state, startMs);
        for (int node : nodes.ids()) {
            List<String> directories = nodes.directories(node);
            IntStream.range(0, directories.size()).forEach(i -> state.set("node" + node + "/" + i + ".path", directories.get(i)));
        }
    }

    /** A request with its variables resolved, and the response. */
    record Exchange(JsonNode request, ObjectNode response) {
    }

    /** Resolves and routes the request now. The result sends it and waits, on any thread. */
    Supplier<Exchange> prepare(Step step) {
        JsonNode request = state.resolve(step.body());
        int node = route(step.to());
        Connection connection = connections.computeIfAbsent(step.client() + node, key -> new Connection(nodes.port(node), step.client()));
        return () -> {
            long start = Tasks.nowMs();
            JsonNode sent = rename(request, "~", prefix);
            ObjectNode response = connection.call(step.api(), step.version(), sent, step.parks() ? 0 : TIMEOUT_MS);
            int maxWaitMs = request.path("maxWaitMs").asInt();
            if (maxWaitMs >= FetchSteps.WAIT_MS) {
                response.put("waited", Tasks.nowMs() - start >= maxWaitMs - 5);
            }
            return new Exchange(request, (ObjectNode) rename(response, prefix, "~"));
        };
    }

    JsonNode call(Step step) {
        return prepare(step).get().response();
    }

    JsonNode call(String api, String to, Object... fields) {
        return call(Step.probe(api, to, object(fields)));
    }

    /** The directories of a partition's replicas. */
    List<Path> replicas(TopicPartition partition) {
        return nodes.ids().stream().flatMap(id -> nodes.directories(id).stream())
            .map(directory -> Path.of(directory, partition.toString().replace("~", prefix))).filter(Files::exists).toList();
    }

    void await(String invariant, BooleanSupplier condition) {
        if (!Tasks.within(TIMEOUT_MS, condition)) {
            throw new Violation(nodes.kind, invariant, "not within " + TIMEOUT_MS + " ms");
        }
    }

    void disconnect() {
        connections.values().forEach(Connection::close);
        connections.clear();
    }

    void disconnect(String client) {
        nodes.ids().stream().map(node -> connections.remove(client + node)).filter(Objects::nonNull).forEach(Connection::close);
    }

    private int route(String to) {
        if (nodes.ids().size() == 1) {
            return 1;
        }
        String[] words = to.split(" ", 2);
        return Math.max(1, switch (words[0]) {
            case "node" -> Integer.parseInt(words[1]);
            case "leader" -> state.get(words[1].replace(' ', '/') + ".leader").asInt();
            default -> call("FindCoordinator", "node 1", "keyType", words[0].equals("group") ? 0 : 1, "coordinatorKeys", array(words[1]))
                .at("/coordinators/0/nodeId").asInt();
        });
    }

    private static JsonNode rename(JsonNode node, String from, String to) {
        if (node.isArray()) {
            return Json.of(stream(node).map(item -> rename(item, from, to)));
        } else if (node.isObject()) {
            ObjectNode result = object();
            node.properties().forEach(field -> result.set(field.getKey(), rename(field.getValue(), from, to)));
            return result;
        }
        return node.isTextual() ? new TextNode(node.asText().replace(from, to)) : node;
    }
}
