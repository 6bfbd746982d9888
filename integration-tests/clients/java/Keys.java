import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** The mode "keys": the keys of a topic's committed records, see README.md. */
final class Keys {
    static void run(String broker, String topic, long start) {
        Properties properties = Client.connecting(broker);
        properties.put("isolation.level", "read_committed");
        properties.put("auto.offset.reset", "none");
        try (var consumer = new KafkaConsumer<>(properties, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            List<TopicPartition> partitions =
                consumer.partitionsFor(topic).stream().map(info -> new TopicPartition(topic, info.partition())).toList();
            consumer.assign(partitions);
            partitions.forEach(partition -> consumer.seek(partition, start));
            var ends = consumer.endOffsets(partitions);
            while (partitions.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    String key = Json.quote(new String(record.key(), StandardCharsets.UTF_8));
                    Client.emit("{\"partition\":" + record.partition() + ",\"key\":" + key + ",\"size\":" + record.value().length + "}");
                }
            }
        }
    }
}
