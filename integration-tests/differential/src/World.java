package differential;

import static differential.Json.array;
import static differential.Json.object;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import differential.Uncertainty.Cause;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.TreeMap;
import java.util.function.Function;
import org.apache.kafka.common.TopicPartition;

/** What the parts of the generator share: the random choices, the names in use, and the execution that runs each step at once. */
final class World {
    static final List<String> TOPICS = List.of("~a", "~b", "~c");
    static final List<String> GROUPS = List.of("~g", "~h");
    /** Includes the group that a request usually names by mistake, but that a heartbeat creates. */
    static final List<String> ALL_GROUPS = List.of("~g", "~h", "~unknown");
    /** A timeout that does not expire during a history. */
    static final int LONG_MS = 600_000;
    /** A timeout that a history waits for. */
    static final int EXPIRING_MS = 1500;

    final Draw draw;
    final JsonNode setup;
    final Execution execution;
    final ClientState state;
    final int nodes;
    /** The members that have sent a request, by group. */
    final Map<String, List<String>> members = new HashMap<>();
    /** Whether a node will restart later in the history. */
    boolean restartsLater;
    private final int oddPercent;

    World(Draw draw, JsonNode setup, Execution execution) {
        this.draw = draw;
        this.setup = setup;
        this.execution = execution;
        state = execution.state();
        nodes = setup.get("nodes").asInt();
        oddPercent = draw.of(0, 2, 4, 8);
    }

    /** Whether to do what a correct and current client would not. */
    boolean odd() {
        return draw.percent(oddPercent);
    }

    @SafeVarargs
    final <T> T usually(T usual, T... odd) {
        return odd() ? odd[draw.below(odd.length)] : usual;
    }

    /** A numeric variable, sometimes off by a little. */
    String near(String variable) {
        int addend = usually(0, -1, -1, 1, -2);
        // No client has a negative producer epoch, and Kafka's record classes reject one.
        boolean applies = addend != 0 && (!variable.endsWith("producerEpoch") || state.get(variable).asInt() + addend >= 0);
        return "$" + variable + (applies ? " " + addend : "");
    }

    int version(String api) {
        return draw.flip() ? Api.named(api).latest() : draw.between(Api.named(api).key.oldestVersion(), Api.named(api).latest());
    }

    void send(String api, int version, String client, String to, JsonNode body) {
        execution.run(new Step(api, version, client, to, Api.named(api).restrict(body, version)));
    }

    /** Sends a request of any version as the admin client. */
    void admin(String api, String to, Object... fields) {
        send(api, version(api), "admin", to, object(fields));
    }

    void configureGroup(String group, Map<String, String> settings) {
        admin("IncrementalAlterConfigs", "node 1", "resources", array(
            object("resourceType", Settings.GROUP.type, "resourceName", group, "configs", Settings.configs(new TreeMap<>(settings)))));
    }

    /** Kafka cannot copy a replica if one read from the source overflows a segment or its index, so this precedes a move. */
    void enlargeSegments(List<TopicPartition> partitions) {
        JsonNode configs = array(object("name", "internal.segment.bytes", "configOperation", 1, "value", null),
            object("name", "segment.bytes", "value", "16777216"), object("name", "segment.index.bytes", "value", "65536"));
        List<JsonNode> resources = partitions.stream()
            .filter(partition -> execution.uncertainty.has(partition.topic(), Cause.SMALL_SEGMENTS))
            .filter(partition -> state.get(ClientState.key(partition) + ".end").asLong() > 0).map(TopicPartition::topic).distinct()
            .<JsonNode>map(topic -> object("resourceType", Settings.TOPIC.type, "resourceName", topic, "configs", configs)).toList();
        if (!resources.isEmpty()) {
            admin("IncrementalAlterConfigs", "node 1", "resources", resources);
        }
    }

    void awaitExpiry() {
        execution.run(Step.action(Step.SLEEP, object("ms", EXPIRING_MS + 500)));
    }

    String anyNode() {
        return "node " + draw.between(1, nodes);
    }

    /** The leader of the first partition, or sometimes any node. */
    String leader(List<TopicPartition> partitions) {
        return partitions.isEmpty() ? anyNode() : usually(leader(partitions.get(0)), anyNode());
    }

    static String leader(TopicPartition partition) {
        return "leader " + partition.topic() + " " + partition.partition();
    }

    static String id(String topic) {
        return "$" + topic + ".id";
    }

    /** Earlier topics and partitions are more likely, so their sizes are uneven. */
    String topic() {
        List<String> existing = TOPICS.stream().filter(state.topics::containsKey).toList();
        return existing.isEmpty() || odd() ? draw.of("~c", "~missing") : existing.get(skewed(existing.size()));
    }

    List<String> topics() {
        return draw.distinct(usually(1, 0), 3, this::topic);
    }

    TopicPartition partition() {
        String topic = topic();
        int count = state.topics.getOrDefault(topic, 1);
        return new TopicPartition(topic, usually(skewed(count), count, count, -1));
    }

    /** They usually have one leader. */
    List<TopicPartition> partitions(int max) {
        List<TopicPartition> drawn = draw.distinct(usually(1, 0), max, this::partition);
        Function<TopicPartition, JsonNode> leader = partition -> state.get(ClientState.key(partition) + ".leader");
        return nodes == 1 || odd() ? drawn : drawn.stream().filter(each -> leader.apply(each).equals(leader.apply(drawn.get(0)))).toList();
    }

    String group() {
        return usually(GROUPS.get(draw.percent(90) ? 0 : 1), "~g", "~h", "~unknown");
    }

    /** The name of the client of a member. */
    String member(String group, String type, int number) {
        String client = group.substring(1, Math.min(6, group.length())) + "-" + type.toLowerCase(Locale.ROOT) + number;
        members.computeIfAbsent(group, key -> new ArrayList<>()).add(client);
        return client;
    }

    /** An offset in or near the partition's log. */
    Object offset(TopicPartition partition) {
        String end = ClientState.key(partition) + ".end";
        return usually(draw.of(0, draw.below(state.get(end).asInt() + 1), draw.below(state.get(end).asInt() + 1), "$" + end),
            "$" + end + " 1", -1, -2, Long.MAX_VALUE);
    }

    Object leaderEpoch(TopicPartition partition) {
        return draw.flip() ? -1 : near(ClientState.key(partition) + ".leaderEpoch");
    }

    /**
     * Groups partitions by topic, as requests do.
     *
     * @param fields the names of the topic's fields, and last that of its partitions, separated by spaces
     */
    static JsonNode byTopic(List<TopicPartition> partitions, String fields, Function<TopicPartition, Object> item) {
        List<String> names = List.of(fields.split(" "));
        Map<String, ObjectNode> topics = new LinkedHashMap<>();
        for (TopicPartition partition : partitions) {
            ObjectNode topic = topics.computeIfAbsent(partition.topic(), key -> object());
            names.subList(0, names.size() - 1)
                .forEach(name -> topic.put(name, name.equals("topicId") ? id(partition.topic()) : partition.topic()));
            topic.withArrayProperty(names.get(names.size() - 1)).add(Json.of(item.apply(partition)));
        }
        return Json.of(topics.values());
    }

    static JsonNode byTopic(List<TopicPartition> partitions, String fields) {
        return byTopic(partitions, fields, TopicPartition::partition);
    }

    private int skewed(int bound) {
        return Math.min(draw.below(bound), draw.below(bound));
    }
}
