import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.MetricName;

/** The producers and consumers of one topic. Each is a client instance with its own connections. */
final class Load {
    private static final long CLOSE_MILLIS = 60_000;

    private final Options options;
    private final Ledger ledger;
    private final Sender sender;
    private final List<Producer<byte[], byte[]>> producers = new ArrayList<>();
    private final List<Receiver> receivers = new ArrayList<>();
    private final List<Metric> requestCounts = new ArrayList<>();
    private final List<Thread> sending = new ArrayList<>();
    private final List<Thread> receiving = new ArrayList<>();

    Load(Options options) {
        this.options = options;
        this.ledger = new Ledger(options);
        this.sender = new Sender(options, ledger);
    }

    void open() throws InterruptedException {
        connectProducers();
        connectConsumers();
        // The collection moves the clients out of the young generation, which keeps later pauses rare and short.
        System.gc();
        ledger.start();
        if (options.transactionRecords() == 0) {
            sending.add(spawn(() -> sender.sendRecords(producers)));
            return;
        }
        for (int next = 0; next < producers.size(); next++) {
            int index = next;
            sending.add(spawn(() -> sender.sendTransactions(producers.get(index), index)));
        }
    }

    void mark() {
        ledger.mark(requestCounts.stream().mapToLong(metric -> ((Number) metric.metricValue()).longValue()).sum());
    }

    void awaitDelivery() throws InterruptedException {
        ledger.awaitDelivery(ledger.dueBy(System.nanoTime()));
    }

    String finish() throws InterruptedException {
        ledger.awaitDelivery(ledger.stop());
        return ledger.toJson();
    }

    void close() throws InterruptedException {
        sending.forEach(Thread::interrupt);
        receivers.forEach(receiver -> receiver.consumer.wakeup());
        producers.forEach(producer -> producer.close(Duration.ZERO));
        long deadline = System.currentTimeMillis() + CLOSE_MILLIS;
        for (Thread thread : receiving) {
            thread.join(Math.max(1, deadline - System.currentTimeMillis()));
            if (thread.isAlive()) throw new IllegalStateException("failed to close a consumer within " + CLOSE_MILLIS + " ms");
        }
    }

    private void connectProducers() throws InterruptedException {
        List<Thread> connecting = new ArrayList<>();
        for (int index = 0; index < options.producers(); index++) {
            Producer<byte[], byte[]> producer = sender.newProducer(index);
            producers.add(producer);
            requestCounts.add(requestCount(producer.metrics(), "producer-metrics"));
            connecting.add(spawn(() -> sender.connect(producer)));
        }
        ledger.await(() -> connecting.stream().noneMatch(Thread::isAlive), () -> "the producers to connect");
    }

    private void connectConsumers() throws InterruptedException {
        int partitions = producers.get(0).partitionsFor(options.topic()).size();
        if (partitions < options.consumers()) throw new IllegalArgumentException("the topic has fewer partitions than consumers");
        String group = "load-" + UUID.randomUUID();
        for (int index = 0; index < options.consumers(); index++) {
            receivers.add(new Receiver(options, ledger, group));
            requestCounts.add(requestCount(receivers.get(index).consumer.metrics(), "consumer-metrics"));
        }
        // The consumers start together, so that one rebalance is enough.
        for (int next = 0; next < receivers.size(); next++) {
            int index = next;
            receiving.add(spawn(() -> receivers.get(index).run(index)));
        }
        ledger.await(() -> receivers.stream().allMatch(receiver -> receiver.positioned() > 0)
            && receivers.stream().mapToInt(Receiver::positioned).sum() == partitions, () -> "every consumer to get its partitions");
    }

    private Thread spawn(Runnable task) {
        Thread thread = new Thread(task);
        thread.setUncaughtExceptionHandler((source, error) -> ledger.fail(error));
        thread.start();
        return thread;
    }

    private static Metric requestCount(Map<MetricName, ? extends Metric> metrics, String group) {
        return metrics.values().stream()
            .filter(metric -> metric.metricName().name().equals("request-total") && metric.metricName().group().equals(group))
            .findAny().orElseThrow(() -> new IllegalStateException("the client has no metric request-total in " + group));
    }
}
