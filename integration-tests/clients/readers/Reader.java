import java.io.IOException;
import java.io.OutputStream;
import java.time.Duration;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** Reads with any release of the Java client; see "Reader matrix" in the README of the integration tests. */
public final class Reader {
    private static final int FETCH_BYTES = 32 << 10;

    private Reader() {
    }

    public static void main(String[] arguments) throws IOException {
        for (String argument : arguments) {
            String[] fields = argument.split(",");
            Thread thread = new Thread(() -> read(fields[0], fields[1], fields[2], fields[3], Long.parseLong(fields[4])));
            thread.setUncaughtExceptionHandler((failed, error) -> System.out.println(fields[0] + " error " + error));
            thread.setDaemon(true);
            thread.start();
        }
        System.in.transferTo(OutputStream.nullOutputStream());
    }

    private static void read(String id, String broker, String topic, String isolation, long offset) {
        Map<String, Object> config = Map.of("bootstrap.servers", broker, "client.id", id, "isolation.level", isolation,
            "max.partition.fetch.bytes", FETCH_BYTES, "auto.offset.reset", "none");
        try (var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            TopicPartition partition = new TopicPartition(topic, 0);
            consumer.assign(List.of(partition));
            consumer.seek(partition, offset);
            while (true) {
                for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Duration.ofSeconds(1))) {
                    System.out.println(id + " " + record.offset() + " " + record.timestamp() + " " + hex(record.key()) + " "
                        + hex(record.value()));
                }
            }
        }
    }

    private static String hex(byte[] bytes) {
        return bytes == null ? "" : HexFormat.of().formatHex(bytes);
    }
}
