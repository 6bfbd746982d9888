package differential;

import static differential.Json.array;
import static differential.Json.object;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.IntStream;
import java.util.stream.Stream;

/** Draws the topology of a streams group: a random graph of subtopologies, listed in any order. */
record Topologies(World world, String group) {
    JsonNode draw() {
        Draw draw = world.draw;
        List<Integer> ids = draw.shuffled(IntStream.range(0, draw.between(1, 4)).boxed().toList());
        List<ObjectNode> subtopologies = new ArrayList<>();
        // Only one subtopology may read a topic, and the first has no other input.
        Map<String, Integer> readers = new TreeMap<>();
        draw.shuffled(Stream.concat(Stream.of(world.topic()), World.TOPICS.stream().filter(world.state.topics::containsKey)).distinct()
            .toList()).forEach(topic -> readers.put(topic, readers.isEmpty() ? ids.get(0) : draw.among(ids)));
        for (int id : ids) {
            List<String> sources = readers.keySet().stream().filter(topic -> readers.get(topic) == id).toList();
            List<JsonNode> repartitioned = new ArrayList<>();
            for (ObjectNode upstream : subtopologies) {
                if (draw.percent(70) || sources.isEmpty() && repartitioned.isEmpty()) {
                    String name = group + "-repartition-" + upstream.get("subtopologyId").asText() + id;
                    if (!world.odd()) {
                        upstream.withArrayProperty("repartitionSinkTopics").add(name);
                    }
                    repartitioned.add(internalTopic(name, draw.percent(12) ? draw.of(2, 3) : 0));
                }
            }
            subtopologies.add(object("subtopologyId", Integer.toString(id), "sourceTopics", sources,
                "sourceTopicRegex", world.odd() && world.odd() ? array(draw.of("~.*", "~a")) : array(),
                "repartitionSourceTopics", repartitioned,
                "stateChangelogTopics", draw.list(0, 1, () -> internalTopic(group + "-changelog-" + id, world.usually(0, 0, 2))),
                "copartitionGroups", draw.list(draw.below(2), 1, () -> object("sourceTopics", indexes(sources.size()),
                    "repartitionSourceTopics", indexes(repartitioned.size())))));
        }
        return object("epoch", world.usually(0, 1), "subtopologies", draw.shuffled(subtopologies));
    }

    private JsonNode internalTopic(String name, int partitions) {
        return object("name", name, "partitions", partitions, "replicationFactor", world.draw.of(0, 1, -1),
            "topicConfigs", world.draw.list(0, 1, () -> world.draw.of(object("key", "cleanup.policy", "value", "compact"),
                object("key", "retention.ms", "value", world.usually("-1", "x")))));
    }

    private List<Integer> indexes(int count) {
        return IntStream.range(0, count).filter(index -> world.draw.percent(85)).boxed().toList();
    }
}
