import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.WakeupException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** One consumer, which reads from the end of its partitions and reports every record to the ledger. */
final class Receiver implements ConsumerRebalanceListener {
    final Consumer<byte[], byte[]> consumer;
    private final Options options;
    private final Ledger ledger;
    private volatile int positioned;

    Receiver(Options options, Ledger ledger, String group) {
        this.options = options;
        this.ledger = ledger;
        Map<String, Object> settings = new HashMap<>(options.consumer());
        if (options.group()) settings.put("group.id", group);
        this.consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    /** The number of assigned partitions in which the consumer has a position. */
    int positioned() {
        return positioned;
    }

    /** Consumes until {@link Consumer#wakeup}, and then closes the consumer. */
    void run(int index) {
        try (consumer) {
            if (options.group()) {
                consumer.subscribe(List.of(options.topic()), this);
            } else {
                consumer.assign(consumer.partitionsFor(options.topic()).stream()
                    .filter(info -> info.partition() % options.consumers() == index)
                    .map(info -> new TopicPartition(info.topic(), info.partition())).toList());
                onPartitionsAssigned(consumer.assignment());
            }
            while (true) report(consumer.poll(Duration.ofSeconds(10)));
        } catch (WakeupException stopped) {
            positioned = 0;
        }
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        partitions.forEach(consumer::position);
        positioned = consumer.assignment().size();
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        positioned = 0;
    }

    private void report(ConsumerRecords<byte[], byte[]> records) {
        long now = System.nanoTime();
        for (ConsumerRecord<byte[], byte[]> record : records) {
            long number = ByteBuffer.wrap(record.value()).getLong();
            if (number != Sender.UNMEASURED) ledger.onConsumed(Math.toIntExact(number), now);
        }
    }
}
