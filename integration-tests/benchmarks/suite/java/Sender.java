import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.PartitionInfo;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Sends records when they are due. A sender that falls behind catches up without a pause, and never skips a record. */
final class Sender {
    /** The number in the records that only open connections. */
    static final long UNMEASURED = -1;

    private final Options options;
    private final Ledger ledger;
    private final byte[] filler;

    Sender(Options options, Ledger ledger) {
        this.options = options;
        this.ledger = ledger;
        this.filler = new byte[options.recordBytes()];
        new Random(42).nextBytes(filler);
    }

    Producer<byte[], byte[]> newProducer(int index) {
        Map<String, Object> settings = new HashMap<>(options.producer());
        if (options.transactionRecords() > 0) settings.put("transactional.id", options.topic() + "-" + index);
        return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    /** Sends a record to every leader, so that the producer has its id, its metadata and its connections. */
    void connect(Producer<byte[], byte[]> producer) {
        boolean transactional = options.transactionRecords() > 0;
        Map<Node, Integer> partitions = new HashMap<>();
        for (PartitionInfo info : producer.partitionsFor(options.topic())) partitions.putIfAbsent(info.leader(), info.partition());
        if (transactional) {
            producer.initTransactions();
            producer.beginTransaction();
        }
        for (int partition : partitions.values()) {
            producer.send(new ProducerRecord<>(options.topic(), partition, key(0), value(UNMEASURED)), (metadata, error) -> {
                if (error != null) ledger.fail(error);
            });
        }
        producer.flush();
        if (transactional) producer.commitTransaction();
    }

    /** Sends the whole schedule from one thread; the producers take turns. */
    void sendRecords(List<Producer<byte[], byte[]>> producers) {
        for (int next = 0; awaitDue(next); next++) {
            int number = next;
            producers.get(number % producers.size()).send(record(number), (metadata, error) -> {
                if (error == null) ledger.onAcknowledged(number);
                else ledger.fail(error);
            });
        }
    }

    /** Sends the transactions of one producer. The commit acknowledges the records. */
    void sendTransactions(Producer<byte[], byte[]> producer, int index) {
        int size = options.transactionRecords();
        for (int first = index * size; awaitDue(first); first += options.producers() * size) {
            producer.beginTransaction();
            for (int number = first; number < first + size; number++) producer.send(record(number));
            // On an overloaded machine, the client may otherwise send EndTxn before the records.
            producer.flush();
            producer.commitTransaction();
            for (int number = first; number < first + size; number++) ledger.onAcknowledged(number);
        }
    }

    /** Returns false if the schedule ends before the record. */
    private boolean awaitDue(int number) {
        while (ledger.isScheduled(number) && !Thread.currentThread().isInterrupted()) {
            long remaining = ledger.dueNanos(number) - System.nanoTime();
            if (remaining <= 0) return true;
            LockSupport.parkNanos(remaining);
        }
        return false;
    }

    private ProducerRecord<byte[], byte[]> record(int number) {
        return new ProducerRecord<>(options.topic(), key(number), value(number));
    }

    private byte[] key(int number) {
        return options.keys() == 0 ? null : ByteBuffer.allocate(Integer.BYTES).putInt(number % options.keys()).array();
    }

    private byte[] value(long number) {
        return ByteBuffer.wrap(filler.clone()).putLong(number).array();
    }
}
