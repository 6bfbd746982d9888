package differential;

import static differential.Json.object;
import static differential.Json.stream;

import com.fasterxml.jackson.databind.JsonNode;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Optional;
import org.apache.kafka.clients.consumer.ConsumerPartitionAssignor.Assignment;
import org.apache.kafka.clients.consumer.ConsumerPartitionAssignor.Subscription;
import org.apache.kafka.clients.consumer.internals.ConsumerProtocol;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;

/** The subscriptions and assignments that classic consumers exchange as bytes. Partitions are written "TOPIC/INDEX". */
record ConsumerPayloads(String prefix) {
    byte[] subscription(JsonNode given) {
        List<String> topics = stream(given.get("topics")).map(topic -> topic.asText().replace("~", prefix)).toList();
        Subscription subscription = new Subscription(topics, userData(given), partitions(given), given.path("generation").asInt(-1),
            Optional.ofNullable(given.path("rack").textValue()));
        short version = given.get("version").shortValue();
        // A higher declared version makes a subscription that lacks the later fields.
        short declared = (short) given.path("declaredVersion").asInt(version);
        return Batches.bytes(ConsumerProtocol.serializeSubscription(subscription, version).putShort(0, declared));
    }

    byte[] assignment(JsonNode given) {
        Assignment assignment = new Assignment(partitions(given), userData(given));
        return Batches.bytes(ConsumerProtocol.serializeAssignment(assignment, given.get("version").shortValue()));
    }

    /** Decodes an assignment, whose partitions have no order. Other bytes stay as they are. */
    JsonNode describe(String field, JsonNode bytes) {
        if (!field.equals("assignment") && !field.equals("memberAssignment")) {
            return bytes;
        }
        ByteBuffer buffer = ByteBuffer.wrap(Tasks.unchecked(bytes::binaryValue));
        try {
            Assignment assignment = ConsumerProtocol.deserializeAssignment(buffer);
            return object("version", buffer.getShort(0), "userData", Content.digest(assignment.userData()),
                "partitions", assignment.partitions().stream().map(partition -> ClientState.key(partition).replace(prefix, "~")).sorted());
        } catch (KafkaException malformed) {
            return bytes;
        }
    }

    private List<TopicPartition> partitions(JsonNode given) {
        return stream(given.path("partitions")).map(partition -> partition.asText().replace("~", prefix).split("/"))
            .map(parts -> new TopicPartition(parts[0], Integer.parseInt(parts[1]))).toList();
    }

    private static ByteBuffer userData(JsonNode given) {
        return given.hasNonNull("userData") ? StandardCharsets.UTF_8.encode(given.get("userData").asText()) : null;
    }
}
