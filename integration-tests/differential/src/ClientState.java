package differential;

import static differential.Json.array;
import static differential.Json.object;
import static differential.Json.stream;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.BinaryNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.protocol.Errors;

/** What the clients of one side have learned from responses. Steps refer to it by variables, so they survive shrinking. */
final class ClientState {
    /** The history's topics, with their partition counts. */
    final Map<String, Integer> topics = new TreeMap<>();
    final ConsumerPayloads payloads;
    private final Map<String, String> topicNames = new HashMap<>();
    private final Map<String, JsonNode> variables = new HashMap<>();
    private final long startMs;

    ClientState(String prefix, long startMs) {
        this.startMs = startMs;
        payloads = new ConsumerPayloads(prefix);
        set("history.start", startMs);
    }

    /** Replaces "$OWNER.NAME" and "$OWNER.NAME ADDEND" with values, and descriptions of batches and payloads with their bytes. */
    JsonNode resolve(JsonNode template) {
        if (template.isArray()) {
            return Json.of(stream(template).map(this::resolve));
        } else if (template.isObject()) {
            ObjectNode result = object();
            template.properties().forEach(field -> result.set(field.getKey(), resolve(field.getValue())));
            return switch (result.path("encode").asText()) {
                case "batch" -> new BinaryNode(Batches.build(result, startMs));
                case "subscription" -> new BinaryNode(payloads.subscription(result));
                case "assignment" -> new BinaryNode(payloads.assignment(result));
                default -> result;
            };
        } else if (template.asText().startsWith("$")) {
            String[] words = template.asText().substring(1).split(" ");
            return words.length == 1 ? get(words[0]) : Json.of(get(words[0]).asLong() + Long.parseLong(words[1]));
        }
        return template;
    }

    JsonNode get(String variable) {
        return variables.containsKey(variable) ? variables.get(variable)
            : Json.of(switch (variable.substring(variable.lastIndexOf('.') + 1)) {
                case "id" -> new Uuid(7, variable.hashCode()).toString();
                case "memberId", "path" -> "";
                case "producerId", "producerEpoch", "memberEpoch" -> -1;
                case "owned", "acquired", "activeTasks", "standbyTasks", "warmupTasks" -> array();
                default -> 0;
            });
    }

    void set(String variable, Object value) {
        variables.put(variable, Json.of(value));
    }

    static String key(TopicPartition partition) {
        return partition.topic() + "/" + partition.partition();
    }

    List<TopicPartition> partitions() {
        return topics.keySet().stream()
            .flatMap(topic -> IntStream.range(0, topics.get(topic)).mapToObj(index -> new TopicPartition(topic, index))).toList();
    }

    /** The name of a topic id. That of a deleted topic has a suffix. */
    String topicName(String id) {
        String name = topicNames.get(id);
        return name == null ? id : get(name + ".id").asText().equals(id) ? name : name + " (deleted)";
    }

    /** The name of a topic in a request or response of any version. */
    String topicName(JsonNode topic) {
        return Json.first(topic, "name", "topic", "topicName").asText(topicName(topic.path("topicId").asText()));
    }

    void learnTopics(List<JsonNode> metadata) {
        topics.clear();
        for (JsonNode topic : metadata) {
            String name = topic.get("name").asText();
            topics.put(name, topic.get("partitions").size());
            topicNames.put(topic.get("topicId").asText(), name);
            set(name + ".factors", topic.findValues("replicaNodes").stream().map(JsonNode::size).distinct().count());
            set(name + ".id", topic.get("topicId"));
            for (JsonNode partition : topic.get("partitions")) {
                set(name + "/" + partition.get("partitionIndex") + ".leader", partition.get("leaderId"));
                set(name + "/" + partition.get("partitionIndex") + ".leaderEpoch", partition.get("leaderEpoch"));
            }
        }
    }

    void learn(Step step, JsonNode request, JsonNode response) {
        String client = step.client() + ".";
        Errors error = Errors.forCode((short) response.path("errorCode").asInt(-1));
        switch (step.name()) {
            case "InitProducerId", "EndTxn" -> {
                if (error == Errors.NONE && response.path("producerId").asLong(-1) >= 0) {
                    copy(client, response, "producerId", "producerEpoch");
                    variables.keySet().removeIf(name -> name.startsWith(step.client() + "/"));
                }
            }
            case "Fetch" -> {
                int session = response.path("sessionId").asInt();
                set(client + "sessionId", session);
                set(client + "sessionEpoch", session == 0 ? 0 : request.path("sessionEpoch").asInt() + 1);
            }
            case "ShareFetch", "ShareAcknowledge" -> {
                set(client + "sessionEpoch", error == Errors.NONE ? request.path("shareSessionEpoch").asInt() + 1 : 0);
                set(client + "acquired", response.findValues("acquiredRecords").stream().flatMap(Json::stream).map(JsonNode::deepCopy));
            }
            case "JoinGroup", "SyncGroup", "Heartbeat", "LeaveGroup" -> learnClassic(step, error, response);
            case "ConsumerGroupHeartbeat", "ShareGroupHeartbeat", "StreamsGroupHeartbeat" -> {
                if (error == Errors.NONE) {
                    copy(client, response, "memberId", "memberEpoch", "activeTasks", "standbyTasks", "warmupTasks",
                        "endpointInformationEpoch");
                    if (response.hasNonNull("assignment")) {
                        set(client + "owned", response.at("/assignment/topicPartitions"));
                    }
                }
                set(client + "joined", error == Errors.NONE && response.get("memberEpoch").asInt() > 0);
            }
            default -> { }
        }
    }

    private void learnClassic(Step step, Errors error, JsonNode response) {
        String client = step.client() + ".";
        set(client + "next", error != Errors.NONE || step.is("LeaveGroup") ? "join" : step.is("JoinGroup") ? "sync" : "heartbeat");
        if (Set.of(Errors.UNKNOWN_MEMBER_ID, Errors.FENCED_INSTANCE_ID, Errors.INCONSISTENT_GROUP_PROTOCOL, Errors.UNKNOWN_SERVER_ERROR)
            .contains(error)) {
            set(client + "memberId", "");
        } else if (step.is("JoinGroup") && (error == Errors.NONE || error == Errors.MEMBER_ID_REQUIRED)) {
            copy(client, response, "memberId", "protocolName");
            set(client + "memberEpoch", response.get("generationId"));
        } else if (step.is("SyncGroup") && error == Errors.NONE) {
            JsonNode owned = payloads.describe("assignment", response.get("assignment")).path("partitions");
            set(client + "owned", owned.isArray() ? owned : array());
        }
    }

    private void copy(String client, JsonNode response, String... fields) {
        Stream.of(fields).filter(response::hasNonNull).forEach(field -> set(client + field, response.get(field)));
    }
}
