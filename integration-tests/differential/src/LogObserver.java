package differential;

import static differential.Json.array;
import static differential.Json.object;

import com.fasterxml.jackson.databind.JsonNode;
import differential.Uncertainty.Cause;
import java.nio.file.Files;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.Map;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.RecordBatch;

/** Enters one side's acknowledged writes in its ledger, and checks its fetches as the Java consumer would. */
record LogObserver(Side side) {
    void observe(Step step, JsonNode request, JsonNode response) {
        switch (step.name()) {
            case "Produce" -> produced(step, request, response);
            case "Fetch", "ShareFetch" -> {
                Map<TopicPartition, JsonNode> requested = byPartition(request.path("topics"));
                byPartition(response.path("responses")).forEach((partition, data) -> {
                    fetched(partition, requested.getOrDefault(partition, object()).path("fetchOffset").asLong(Long.MAX_VALUE), data);
                    data.path("acquiredRecords").forEach(range -> side.ledger.checkAcquired(step.group(), partition,
                        range.get("firstOffset").asInt(), range.get("lastOffset").asInt()));
                });
                if (step.is("Fetch") && response.findValues("records").stream().allMatch(found -> Batches.of(found).sizeInBytes() == 0)) {
                    fetchedNothing(request, response);
                }
            }
            case "ListOffsets" -> byPartition(response.path("topics")).forEach((partition, result) -> {
                long timestamp = byPartition(request.get("topics")).get(partition).path("timestamp").asLong();
                long found = result.get("offset").asLong();
                if (timestamp >= 0 && result.get("errorCode").asInt() == 0 && (found >= 0 || request.path("isolationLevel").asInt() == 0)) {
                    side.ledger.checkLookup(partition, timestamp, found);
                }
            });
            case "DeleteRecords" -> byPartition(response.path("topics")).forEach((partition, result) -> {
                long offset = byPartition(request.get("topics")).get(partition).get("offset").asLong();
                side.ledger.deleteRecords(partition, Math.min(offset < 0 ? Long.MAX_VALUE : offset, result.get("lowWatermark").asLong()));
                if (result.get("errorCode").asInt() == 0) {
                    side.state.set(ClientState.key(partition) + ".start", result.get("lowWatermark"));
                }
            });
            case "WriteTxnMarkers" -> byPartition(response.at("/markers/0/topics")).forEach((partition, result) -> {
                if (result.get("errorCode").asInt() == 0) {
                    JsonNode marker = request.at("/markers/0");
                    side.ledger.endTransaction(partition, marker.get("producerId").asLong(), marker.get("transactionResult").asBoolean());
                    awaitEnd(partition);
                }
            });
            default -> { }
        }
    }

    /** The offset for one of ListOffsets' special timestamps, or -1. Replica id -2 sees beyond the high watermark. */
    long offset(TopicPartition partition, int timestamp, int isolationLevel, int replicaId) {
        JsonNode topic = object("name", partition.topic(),
            "partitions", array(object("partitionIndex", partition.partition(), "timestamp", timestamp)));
        return side.call("ListOffsets", World.leader(partition), "replicaId", replicaId, "isolationLevel", isolationLevel,
            "topics", array(topic)).at("/topics/0/partitions/0/offset").asLong(-1);
    }

    /** Whether the leader has no end offset for the epoch in a request's field, although the partition has reached that epoch. */
    boolean namesLostEpoch(JsonNode request, TopicPartition partition, String field) {
        int epoch = byPartition(request.path("topics")).getOrDefault(partition, object()).path(field).asInt(-1);
        if (epoch < 0 || epoch > side.state.get(ClientState.key(partition) + ".leaderEpoch").asInt()) {
            return false;
        }
        JsonNode topic = object("topic", partition.topic(),
            "partitions", array(object("partition", partition.partition(), "leaderEpoch", epoch)));
        JsonNode result = side.call("OffsetForLeaderEpoch", World.leader(partition), "topics", array(topic)).at("/topics/0/partitions/0");
        return result.path("errorCode").asInt(-1) == 0 && result.path("endOffset").asLong() == -1;
    }

    /** Waits until the partition's whole log is committed, and updates the variable with its end offset. */
    long awaitEnd(TopicPartition partition) {
        long end = offset(partition, -1, 0, -2);
        if (side.nodes.ids().size() > 1) {
            side.await("the high watermark reaches the log end offset", () -> offset(partition, -1, 0, -1) >= end);
        }
        side.state.set(ClientState.key(partition) + ".end", Math.max(0, end));
        return end;
    }

    private void produced(Step step, JsonNode request, JsonNode response) {
        Map<TopicPartition, JsonNode> results = byPartition(response.path("responses"));
        byPartition(request.get("topicData")).forEach((partition, data) -> {
            long previousEnd = side.state.get(ClientState.key(partition) + ".end").asLong();
            JsonNode result = results.getOrDefault(partition, object());
            long end = awaitEnd(partition);
            // Kafka rolls a segment before it finds that a batch is a duplicate or out of sequence.
            side.uncertainty.add(partition.topic(), Cause.LAYOUT, end > 0 && end == previousEnd
                && side.replicas(partition).stream().anyMatch(replica -> Files.exists(replica.resolve(String.format("%020d.log", end)))));
            if (end > previousEnd && request.get("acks").asInt() == 0) {
                result = object("errorCode", 0, "baseOffset", previousEnd, "logAppendTimeMs", -1);
            }
            if (result.path("errorCode").asInt(-1) != 0) {
                return;
            }
            for (RecordBatch batch : Batches.of(data.get("records")).batches()) {
                if (side.ledger.append(partition, batch, result.get("baseOffset").asLong(), result.get("logAppendTimeMs").asLong())) {
                    String producer = step.client() + "/" + ClientState.key(partition);
                    side.state.set(producer + ".sequence", batch.lastSequence() + 1 & Integer.MAX_VALUE);
                }
            }
        });
    }

    /** Whatever its limits, a Fetch returns a batch if one of its partitions has one. */
    private void fetchedNothing(JsonNode request, JsonNode response) {
        Map<TopicPartition, JsonNode> results = byPartition(response.path("responses"));
        byPartition(request.path("topics")).forEach((partition, wanted) -> {
            JsonNode data = results.getOrDefault(partition, object());
            if (data.path("errorCode").asInt(-1) == 0 && data.path("preferredReadReplica").asInt(-1) < 0 && !data.has("divergingEpoch")) {
                long end = data.get(request.path("isolationLevel").asInt() == 0 ? "highWatermark" : "lastStableOffset").asLong();
                side.ledger.checkRead(partition, wanted.path("fetchOffset").asLong(), end, Map.of(), false);
            }
        });
    }

    private void fetched(TopicPartition partition, long fetchOffset, JsonNode data) {
        MemoryRecords records = Batches.of(data.get("records"));
        if (records.sizeInBytes() == 0) {
            return;
        } else if (!records.batches().iterator().hasNext()) {
            throw new Violation(side.nodes.kind, "fetched records begin with a complete batch",
                partition + " has " + records.sizeInBytes() + " bytes");
        }
        Map<Long, Content> received = new HashMap<>();
        long from = fetchOffset;
        long to = 0;
        for (RecordBatch batch : records.batches()) {
            if (batch.baseOffset() < to) {
                throw new Violation(side.nodes.kind, "fetched batches are in order", partition + " " + batch);
            }
            try {
                Batches.records(batch).stream().filter(record -> !batch.isControlBatch())
                    .forEach(record -> received.put(record.offset(), Content.of(record)));
            } catch (KafkaException error) {
                throw new Violation(side.nodes.kind, "Kafka's classes decode each fetched batch", partition + " " + batch + ": " + error);
            }
            from = Math.min(from, batch.baseOffset());
            to = batch.nextOffset();
        }
        if (!data.has("acquiredRecords")) {
            side.ledger.checkRead(partition, from, to, received, false);
        }
        // A share consumer ignores the records that it has not acquired, so the batches may lack those.
        for (JsonNode range : data.path("acquiredRecords")) {
            side.ledger.checkRead(partition, range.get("firstOffset").asLong(), range.get("lastOffset").asLong() + 1, received, false);
        }
    }

    private Map<TopicPartition, JsonNode> byPartition(JsonNode topics) {
        Map<TopicPartition, JsonNode> result = new LinkedHashMap<>();
        for (JsonNode topic : topics) {
            for (JsonNode partition : Json.first(topic, "partitions", "partitionData", "partitionResponses")) {
                int index = Json.first(partition, "index", "partition", "partitionIndex").asInt();
                result.put(new TopicPartition(side.state.topicName(topic), index), partition);
            }
        }
        return result;
    }
}
