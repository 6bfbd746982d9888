import java.util.Arrays;
import java.util.Properties;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** The mode "abort-after-commit", see README.md. */
final class AbortAfterCommit {
    static void run(String broker, String topic, int rounds) {
        Properties properties = Client.connecting(broker);
        properties.put("transactional.id", topic);
        properties.put("retry.backoff.ms", 10);
        try (var producer = new KafkaProducer<>(properties, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            for (int round = 0; round < rounds; round++) {
                producer.beginTransaction();
                for (var partition : producer.partitionsFor(topic)) {
                    producer.send(new ProducerRecord<>(topic, partition.partition(), null, "committed"));
                }
                awaitSender();
                producer.commitTransaction();
                abort(producer, topic);
            }
        }
    }

    /** The record is still buffered, so this EndTxn arrives while the markers of the last transaction are written. */
    static void abort(KafkaProducer<String, String> producer, String topic) {
        producer.beginTransaction();
        producer.send(new ProducerRecord<>(topic, "aborted", "aborted"));
        awaitSender();
        producer.abortTransaction();
    }

    /**
     * Avoids a race in the Java client. Its sender looks for buffered records before it takes the next request, without a common lock.
     * If a whole transaction fits between the two steps, EndTxn overtakes the records, and a commit fails on Apache Kafka too.
     */
    static void awaitSender() {
        while (Thread.getAllStackTraces().values().stream().flatMap(Arrays::stream)
                .anyMatch(frame -> frame.getMethodName().equals("maybeSendAndPollTransactionalRequest"))) {
            Thread.yield();
        }
    }
}
