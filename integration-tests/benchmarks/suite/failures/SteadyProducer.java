import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * A producer with default settings, which include acks=all and idempotence: BOOTSTRAP TOPIC PARTITIONS. It sends a record
 * to each partition every 50 ms, and prints the partition, send time and acknowledgement time of each acknowledged one.
 * The send time is also the record's key. On Linux the times are nanoseconds of CLOCK_MONOTONIC.
 */
public final class SteadyProducer {
    public static void main(String[] args) throws InterruptedException {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0]);
        String value = "x".repeat(500);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            while (!System.out.checkError()) {
                long sent = System.nanoTime();
                for (int partition = 0; partition < Integer.parseInt(args[2]); partition++) {
                    producer.send(new ProducerRecord<>(args[1], partition, Long.toString(sent), value), (record, error) -> {
                        if (error == null) {
                            System.out.println(record.partition() + " " + sent + " " + System.nanoTime());
                        } else {
                            System.err.println(error);
                        }
                    });
                }
                Thread.sleep(50);
            }
        }
    }
}
