package differential;

import static differential.Json.array;
import static differential.Json.object;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import differential.Uncertainty.Cause;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.common.TopicPartition;

/** Plain, idempotent and transactional producers, with either version of the transaction protocol. */
final class ProducerSteps {
    private static final List<String> CODECS = List.of("none", "none", "gzip", "snappy", "lz4", "zstd");
    private static final int SEQUENCE_NEAR_MAX = Integer.MAX_VALUE - 1;

    private final World world;
    private final Draw draw;
    private final OffsetSteps offsets;
    private final int keys;
    private final boolean hasOddTimes;
    /** Whether each transactional producer uses version 2 of the protocol (KIP-890). */
    private final Map<String, Boolean> implicit = new HashMap<>();
    private final Set<String> open = new HashSet<>();

    ProducerSteps(World world, OffsetSteps offsets) {
        this.world = world;
        this.offsets = offsets;
        draw = world.draw;
        keys = draw.of(1, 3, 8, 40);
        hasOddTimes = draw.percent(25);
    }

    void produce() {
        String client = draw.of("plain", "plain", "i0", "i1", "i2");
        if (!client.equals("plain") && (isNew(client) || draw.percent(3))) {
            initialize(client, null);
        }
        send(client, null, world.version("Produce"), world.partitions(3));
    }

    /** The third producer uses the id of the first, so they fence each other. */
    void transact() {
        int number = draw.percent(4) ? 2 : draw.below(2);
        String client = "t" + number;
        String id = "~t" + number % 2;
        if (isNew(client) || draw.percent(7)) {
            implicit.put(client, !world.setup.get("features").has("transaction.version") && draw.percent(60));
            initialize(client, id);
            return;
        }
        boolean isImplicit = implicit.get(client);
        if (open.contains(client) ? draw.percent(35) : world.odd()) {
            end(client, id, isImplicit ? 5 : draw.below(5));
            return;
        }
        open.add(client);
        if (draw.percent(world.members.isEmpty() ? 20 : 60)) {
            String group = world.group();
            if (!isImplicit && !world.odd()) {
                world.send("AddOffsetsToTxn", world.version("AddOffsetsToTxn"), client, "transaction " + id,
                    identity(client, id).put("groupId", group));
            }
            world.send("TxnOffsetCommit", isImplicit ? draw.between(5, 6) : draw.below(5), client, "group " + group,
                offsets.commitFields(group).put("transactionalId", id).put("producerId", "$" + client + ".producerId")
                    .put("producerEpoch", writingEpoch(client)));
            return;
        }
        List<TopicPartition> partitions = world.partitions(2);
        if (!isImplicit && !world.odd()) {
            addPartitions(client, id, partitions);
        }
        send(client, id, isImplicit ? draw.between(12, 13) : draw.of(draw.between(3, 11), 11), partitions);
    }

    /** What an administrator sends for a transaction that hangs. */
    void abortOnPartition() {
        String client = "t" + draw.below(2);
        List<TopicPartition> partitions = world.partitions(2);
        if (!isNew(client) && !partitions.isEmpty()) {
            var marker = object("producerId", "$" + client + ".producerId",
                "producerEpoch", writingEpoch(client), "transactionResult", false, "coordinatorEpoch", draw.of(-1, 0, 0),
                "transactionVersion", draw.below(3));
            // A coordinator that retries may spread one producer's partitions over several markers.
            var rest = marker.deepCopy();
            int split = draw.flip() ? partitions.size() : 1;
            marker.set("topics", World.byTopic(partitions.subList(0, split), "name partitionIndexes"));
            rest.set("topics", World.byTopic(partitions.subList(split, partitions.size()), "name partitionIndexes"));
            // Kafka never responds to a marker without partitions.
            var markers = split < partitions.size() ? array(marker, rest) : array(marker);
            world.admin("WriteTxnMarkers", world.leader(partitions), "markers", markers);
        }
    }

    private boolean isNew(String client) {
        return world.state.get(client + ".producerId").asLong() < 0;
    }

    private void initialize(String client, String id) {
        ObjectNode body = draw.flip() ? object("transactionalId", id) : identity(client, id);
        body.put("transactionTimeoutMs", world.usually(draw.percent(4) ? Settler.EXPIRING_MS : World.LONG_MS, 0, -1, 900_001));
        open.remove(client);
        // The first request aborts an open transaction, and the client retries.
        for (int attempt = id == null ? 1 : draw.of(1, 2, 2); attempt > 0; attempt--) {
            world.send("InitProducerId", world.version("InitProducerId"), client, id == null ? world.anyNode() : "transaction " + id, body);
        }
    }

    private void end(String client, String id, int version) {
        ObjectNode body = identity(client, id).put("committed", draw.percent(60));
        open.remove(client);
        world.send("EndTxn", version, client, "transaction " + id, body);
        if (draw.percent(10)) {
            body.put("producerEpoch", "$" + client + ".producerEpoch" + (version >= 5 ? " -1" : ""));
            world.send("EndTxn", version, client, "transaction " + id, body);
        }
    }

    private void addPartitions(String client, String id, List<TopicPartition> partitions) {
        JsonNode topics = World.byTopic(partitions, "name partitions");
        ObjectNode producer = identity(client, id);
        world.send("AddPartitionsToTxn", world.usually(draw.below(4), 4, 5), client, "transaction " + id, object(
            "v3AndBelowTransactionalId", id, "v3AndBelowProducerId", producer.get("producerId"),
            "v3AndBelowProducerEpoch", producer.get("producerEpoch"), "v3AndBelowTopics", topics,
            "transactions", List.of(producer.put("verifyOnly", draw.flip()).<JsonNode>set("topics", topics))));
    }

    private ObjectNode identity(String client, String id) {
        return object("transactionalId", id, "producerId", "$" + world.usually(client, client, "i0") + ".producerId",
            "producerEpoch", world.near(client + ".producerEpoch"));
    }

    /** Never too high: without verification a partition would accept that epoch, and then reject the transaction's marker forever. */
    private String writingEpoch(String client) {
        return world.near(client + ".producerEpoch").replace(" 1", "");
    }

    private void send(String client, String id, int version, List<TopicPartition> partitions) {
        String epoch = id == null ? world.near(client + ".producerEpoch") : writingEpoch(client);
        JsonNode topics = World.byTopic(partitions, "name topicId partitionData", partition -> {
            ObjectNode batch = batch();
            if (!client.equals("plain")) {
                batch.setAll(object("producerId", "$" + client + ".producerId", "producerEpoch", epoch, "transactional", id != null,
                    "sequence", world.usually(world.near(client + "/" + ClientState.key(partition) + ".sequence"), 0, SEQUENCE_NEAR_MAX)));
            }
            return object("index", partition.partition(), "records", batch);
        });
        // Without a response, the ledger would not know the broker's timestamps.
        boolean needsResponse = !client.equals("plain")
            || partitions.stream().anyMatch(partition -> world.execution.uncertainty.has(partition.topic(), Cause.APPEND_TIME));
        ObjectNode body = object("transactionalId", world.usually(id, id, id, null), "timeoutMs", draw.of(20_000, 30_000),
            "acks", world.usually(draw.of(-1, -1, -1, 1, needsResponse ? -1 : 0), -1, id == null ? 2 : 1), "topicData", topics);
        String to = world.leader(partitions);
        world.send("Produce", version, client, to, body);
        if (!client.equals("plain") && draw.percent(8)) {
            ObjectNode retry = body.deepCopy();
            retry.findParents("sequence").stream().filter(batch -> batch.get("sequence").isTextual()).forEach(batch ->
                ((ObjectNode) batch).put("sequence", batch.get("sequence").asText().split(" ")[0] + " -" + batch.get("count")));
            world.send("Produce", version, client, to, retry);
        }
    }

    private ObjectNode batch() {
        int bytes = draw.percent(3) ? draw.of(20_000, 70_000, 600_000, 1_100_000) : draw.of(0, 1, 10, 10, 30, 30, 100, 700, 3000);
        String time = draw.of("0", "0", "0", "-1", "-3", "-9", "1");
        ObjectNode batch = object("encode", "batch", "seed", draw.below(1000), "codec", draw.among(CODECS), "bytes", bytes,
            "count", bytes > 100 ? draw.of(1, 2) : draw.of(1, 1, 1, 2, 3, 5, 12, draw.between(1, 150)), "keys", draw.percent(5) ? 0 : keys,
            "tombstones", draw.of(0, 0, 20, 20, 100), "headers", draw.of(0, 0, 3),
            "time", hasOddTimes && draw.percent(30) ? draw.of("none", "mixed", "mixed", "epoch", "max", "3") : time);
        if (world.odd()) {
            batch.put("defect", draw.among(Batches.DEFECTS));
        }
        // With several records, the timestamps of such a batch would depend on whether the broker recompresses it.
        return batch.path("defect").asText().equals("appendTime") ? batch.put("count", 1) : batch;
    }
}
