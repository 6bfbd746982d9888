package differential;

import static differential.Json.array;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** Reads all of a history's partitions with the Java consumer and librdkafka, and checks the records against the ledger. */
record FinalRead(Side side, JsonNode limits, Options options) {
    private static final int TIMEOUT_MS = 30_000;

    void check() {
        if (side.state.partitions().isEmpty()) {
            return;
        }
        boolean committed = limits.get("javaReadsCommitted").asBoolean();
        check("the Java consumer", committed, this::readWithJava);
        check("librdkafka", !committed, this::readWithLibrdkafka);
    }

    private record Received(TopicPartition partition, long offset, Content content) {
    }

    private void check(String client, boolean committed, Function<Map<String, Object>, List<Received>> reader) {
        LogObserver logs = new LogObserver(side);
        Map<TopicPartition, Long> ends = new HashMap<>();
        side.state.partitions().forEach(partition -> ends.put(partition, logs.offset(partition, -1, committed ? 1 : 0, -1)));
        List<Received> all;
        try {
            all = reader.apply(Map.of("bootstrap.servers", "127.0.0.1:" + side.nodes.port(1), "auto.offset.reset", "earliest",
                "isolation.level", committed ? "read_committed" : "read_uncommitted", "enable.metrics.push", false,
                "max.partition.fetch.bytes", limits.get("partitionMaxBytes").asInt()));
        } catch (KafkaException error) {
            throw new Violation(side.nodes.kind, client + " reads every partition", error + "; cause: " + error.getCause());
        }
        ends.forEach((partition, end) -> {
            NavigableMap<Long, Content> records = new TreeMap<>();
            all.stream().filter(record -> record.partition.equals(onWire(partition))).forEach(record -> {
                if (records.ceilingKey(record.offset) != null) {
                    throw new Violation(side.nodes.kind, client + " receives increasing offsets", record);
                }
                records.put(record.offset, record.content);
            });
            long start = logs.offset(partition, -2, 0, -1);
            side.ledger.checkStart(partition, start);
            side.ledger.checkRead(partition, start, end, records, committed);
        });
    }

    private List<Received> readWithJava(Map<String, Object> common) {
        Map<String, Object> settings = new HashMap<>(common);
        settings.putAll(Map.of("fetch.max.bytes", limits.get("maxBytes").asInt(), "fetch.max.wait.ms", 10, "metric.reporters", ""));
        List<TopicPartition> partitions = side.state.partitions().stream().map(this::onWire).toList();
        List<Received> received = new ArrayList<>();
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.assign(partitions);
            Map<TopicPartition, Long> unread = new HashMap<>(consumer.endOffsets(partitions));
            long deadline = Tasks.nowMs() + TIMEOUT_MS;
            while (!unread.isEmpty()) {
                if (Tasks.nowMs() > deadline) {
                    throw new KafkaException("failed to reach " + unread + " within " + TIMEOUT_MS + " ms");
                }
                consumer.poll(Duration.ofMillis(10)).forEach(record -> received.add(
                    new Received(new TopicPartition(record.topic(), record.partition()), record.offset(), Content.of(record))));
                unread.entrySet().removeIf(end -> consumer.position(end.getKey()) >= end.getValue());
            }
        }
        return received;
    }

    private List<Received> readWithLibrdkafka(Map<String, Object> settings) {
        JsonNode partitions = Json.of(side.state.partitions().stream().map(this::onWire)
            .map(each -> array(each.topic(), each.partition())));
        Process process = Tasks.unchecked(options.python("read_partitions.py", Json.of(settings).toString(), partitions.toString())::start);
        CompletableFuture<List<String>> errors = Tasks.start(() -> process.errorReader().lines().toList());
        List<String> lines = process.inputReader().lines().toList();
        int status = Tasks.unchecked(process::waitFor);
        if (status != 0) {
            throw new KafkaException("exit status " + status + ": " + errors.join());
        }
        return lines.stream().map(Json::parse).map(row -> new Received(new TopicPartition(row.get(0).asText(), row.get(1).asInt()),
            row.get(2).asLong(), new Content(row.get(3).asLong(), row.get(4).asText(), row.get(5).asText(), row.get(6).asText()))).toList();
    }

    private TopicPartition onWire(TopicPartition partition) {
        return new TopicPartition(partition.topic().replace("~", side.prefix), partition.partition());
    }
}
