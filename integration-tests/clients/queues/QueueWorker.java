import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.zip.CRC32;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** The Java twin of queue_worker.py, which describes the arguments and the output. */
final class QueueWorker {
    private QueueWorker() {
    }

    public static void main(String[] arguments) throws IOException {
        long wanted = Long.parseLong(arguments[3]);
        int releases = Integer.parseInt(arguments[4]);
        double secondsMax = Double.parseDouble(arguments[5]);
        Map<String, Object> settings =
            Map.of("bootstrap.servers", arguments[0], "group.id", arguments[1], "share.acknowledgement.mode", "explicit");
        var consumer = new KafkaShareConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(arguments[2]));
        long accepted = 0;
        long checksum = 0;
        long begun = 0;
        double seconds = 0;
        while (accepted < wanted && seconds < secondsMax) {
            for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Duration.ofMillis(200))) {
                begun = begun == 0 ? System.nanoTime() : begun;
                if (record.value()[0] == '!' || record.deliveryCount().orElseThrow() <= releases) {
                    consumer.acknowledge(record, AcknowledgeType.RELEASE);
                    continue;
                }
                consumer.acknowledge(record, AcknowledgeType.ACCEPT);
                CRC32 crc = new CRC32();
                crc.update(record.value());
                checksum += crc.getValue();
                accepted++;
            }
            consumer.commitSync();
            seconds = begun == 0 ? 0 : (System.nanoTime() - begun) / 1e9;
        }
        System.out.println(accepted + " " + checksum + " " + seconds);
        System.in.read();
        System.exit(0);
    }
}
