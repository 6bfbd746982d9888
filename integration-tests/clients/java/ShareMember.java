import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.Properties;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** The mode "share": a member of a share group that acknowledges every record until it is killed, see README.md. */
final class ShareMember {
    private static final String OUTAGE = "outage=";

    static void run(String broker, String group, String topic, String behavior) {
        boolean rejects = behavior.equals("reject");
        long outageMs = behavior.startsWith(OUTAGE) ? 1000 * Long.parseLong(behavior.substring(OUTAGE.length())) : 0;
        long firstRecordMs = 0;
        Properties properties = Client.connecting(broker);
        properties.put("group.id", group);
        if (!behavior.isEmpty()) properties.put("share.acknowledgement.mode", "explicit");
        try (var consumer = new KafkaShareConsumer<>(properties, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (true) {
                var records = consumer.poll(Duration.ofMillis(500));
                if (records.isEmpty()) continue;
                if (firstRecordMs == 0) firstRecordMs = System.currentTimeMillis();
                boolean isDown = System.currentTimeMillis() < firstRecordMs + outageMs;
                var type = rejects ? AcknowledgeType.REJECT : isDown ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT;
                if (!behavior.isEmpty()) records.forEach(record -> consumer.acknowledge(record, type));
                boolean acknowledged = commit(consumer, records.partitions().size(), rejects);
                records.forEach(record -> Client.emit("{\"partition\":%d,\"offset\":%d,\"type\":\"%s\",\"acknowledged\":%b}"
                    .formatted(record.partition(), record.offset(), type, acknowledged)));
            }
        }
    }

    private static boolean commit(KafkaShareConsumer<byte[], byte[]> consumer, int partitions, boolean rejects) {
        try {
            var errors = consumer.commitSync(Duration.ofSeconds(10));
            return errors.size() == partitions && errors.values().stream().allMatch(Optional::isEmpty);
        } catch (TimeoutException e) {
            // Only the soak, which rejects records, has faults that outlast the timeout.
            if (!rejects) throw e;
            return false;
        }
    }
}
