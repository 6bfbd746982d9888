package differential;

import static differential.Json.array;
import static differential.Json.object;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;
import org.apache.kafka.common.TopicPartition;

/** Creates, changes, moves and describes topics. */
final class TopicSteps {
    private final World world;
    private final Draw draw;

    TopicSteps(World world) {
        this.world = world;
        draw = world.draw;
    }

    /** In a cluster the replicas are explicit, because Kafka places them at random. */
    void create(String name) {
        int count = draw.of(1, 1, 2, 3, 5);
        ObjectNode topic = object("name", name, "numPartitions", world.usually(count, -1, 0, -2),
            "replicationFactor", world.usually(draw.of(1, -1), 0, 4, -2),
            "configs", Settings.configs(draw.percent(15) ? Map.of() : Settings.TOPIC.draw(draw)));
        if (world.nodes > 1 || draw.percent(10)) {
            int factor = draw.between(1, world.nodes);
            topic.setAll(object("numPartitions", world.usually(-1, count), "replicationFactor", -1, "assignments", IntStream.range(0, count)
                .mapToObj(index -> object("partitionIndex", world.usually(index, index, index + 1), "brokerIds", replicas(factor)))));
        }
        world.admin("CreateTopics", world.anyNode(), "topics", world.usually(array(topic), array(topic, topic)), "timeoutMs", timeout(),
            "validateOnly", world.odd());
    }

    void change() {
        String topic = world.topic();
        switch (draw.below(5)) {
            case 0, 1 -> create(world.usually(draw.among(World.TOPICS), "", "..", "~a b", "~x.y", "~x_y", "~" + "n".repeat(242)));
            case 2, 3 -> {
                int added = world.usually(draw.between(1, 2), 0, -1);
                int factor = draw.between(1, world.nodes);
                Object assignments = world.nodes == 1 && draw.flip() ? null
                    : IntStream.range(0, world.usually(added, 1)).mapToObj(index -> object("brokerIds", replicas(factor)));
                JsonNode item = object("name", topic, "count", world.state.topics.getOrDefault(topic, 1) + added,
                    "assignments", assignments);
                world.admin("CreatePartitions", world.anyNode(), "timeoutMs", timeout(), "validateOnly", world.odd(),
                    "topics", world.usually(array(item), array(item, item)));
            }
            default -> {
                if (world.restartsLater) {
                    // After a restart, Kafka would apply these settings to the next topic of this name.
                    world.admin("AlterConfigs", "node 1",
                        "resources", array(object("resourceType", Settings.TOPIC.type, "resourceName", topic)));
                }
                JsonNode byName = object("name", topic);
                JsonNode byId = object("topicId", World.id(topic));
                world.admin("DeleteTopics", world.anyNode(), "timeoutMs", timeout(),
                    "topicNames", world.usually(array(topic), array(topic, topic)),
                    "topics", world.usually(array(draw.of(byName, byId)), array(byName, byId), array(byId, byId), array(object()),
                        array(object("name", topic, "topicId", World.id(topic)))));
                if (draw.percent(70)) {
                    create(topic);
                }
            }
        }
    }

    void moveLeaders() {
        List<TopicPartition> partitions = world.partitions(3);
        if (draw.percent(80)) {
            world.enlargeSegments(partitions);
            world.admin("AlterPartitionReassignments", world.anyNode(), "timeoutMs", timeout(),
                "allowReplicationFactorChange", draw.percent(85),
                "topics", World.byTopic(partitions, "name partitions", partition -> object(
                    "partitionIndex", partition.partition(), "replicas", world.odd() ? null : replicas(draw.between(1, world.nodes)))));
        }
        world.admin("ElectLeaders", world.anyNode(), "electionType", draw.of(0, 0, 0, 1), "timeoutMs", timeout(),
            "topicPartitions", World.byTopic(partitions, "topic partitions"));
    }

    void describe() {
        List<String> names = draw.list(1, 3, () -> world.usually(world.topic(), "~a b"));
        switch (draw.below(5)) {
            case 0, 1 -> {
                int version = Math.max(world.version("Metadata"), world.nodes == 1 ? 0 : 4);
                boolean byId = version >= 12 && draw.percent(30);
                world.send("Metadata", version, "admin", world.anyNode(), object("topics", draw.percent(15) ? null : names.stream()
                    .map(name -> byId ? object("topicId", World.id(world.topic()), "name", null) : object("name", name)),
                    "allowAutoTopicCreation", world.nodes == 1 && draw.flip(), "includeClusterAuthorizedOperations", draw.flip(),
                    "includeTopicAuthorizedOperations", draw.flip()));
            }
            case 2, 3 -> world.admin("DescribeTopicPartitions", world.anyNode(), "topics", names.stream().map(name -> object("name", name)),
                "responsePartitionLimit", world.usually(draw.of(1, 2, 3, 2000), 0, -1), "cursor", draw.flip() ? null
                    : object("topicName", world.usually(draw.among(names), "~z"), "partitionIndex", world.usually(draw.below(3), -1, 9)));
            default -> world.admin("ListPartitionReassignments", world.anyNode(), "timeoutMs", timeout(),
                "topics", draw.flip() ? null : World.byTopic(world.partitions(3), "name partitionIndexes"));
        }
    }

    private List<Integer> replicas(int count) {
        List<Integer> valid = draw.shuffled(IntStream.rangeClosed(1, world.nodes).boxed().toList()).subList(0, count);
        return world.usually(valid, valid, valid, List.of(), List.of(1, 1), List.of(9), List.of(-1));
    }

    private int timeout() {
        return draw.of(30_000, 60_000);
    }
}
