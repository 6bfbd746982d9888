import java.util.ArrayList;
import java.util.BitSet;
import java.util.List;
import java.util.StringJoiner;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;

/** The schedule of a load and the fate of each record. Records are numbered from 0, and the number determines when one is due. */
final class Ledger {
    private static final long TIMEOUT_SECONDS = 120;

    private final Options options;
    private final List<Phase> phases = new CopyOnWriteArrayList<>(List.of(new Phase(0, 0)));
    private final AtomicReference<Throwable> failure = new AtomicReference<>();
    private final BitSet acknowledged = new BitSet();
    private final BitSet consumed = new BitSet();
    private long consumedCount;
    private long lastAcknowledgementNanos;
    private volatile long startNanos;
    /** The number of the first record that is not sent. */
    private volatile int end = Integer.MAX_VALUE;

    Ledger(Options options) {
        this.options = options;
    }

    synchronized void start() {
        startNanos = lastAcknowledgementNanos = System.nanoTime();
    }

    /** Ends the schedule shortly after now, so that no producer has passed the end. Returns the number of records. */
    int stop() {
        end = dueBy(System.nanoTime() + 100_000_000);
        return end;
    }

    boolean isScheduled(int number) {
        return number < end;
    }

    /** The records of a transaction are due together. */
    long dueNanos(int number) {
        return startNanos + (number - number % burst()) * 1_000_000_000L / options.rate();
    }

    /** The number of records that are due at the given time. */
    int dueBy(long nanos) {
        return Math.toIntExact(((nanos - startNanos) * options.rate() / 1_000_000_000L / burst() + 1) * burst());
    }

    synchronized void onAcknowledged(int number) {
        long now = System.nanoTime();
        acknowledged.set(number);
        phaseAt(dueNanos(number)).acknowledgement.record(now - dueNanos(number));
        phaseAt(now).gapNanos.accumulateAndGet(now - lastAcknowledgementNanos, Math::max);
        lastAcknowledgementNanos = now;
    }

    synchronized void onConsumed(int number, long nanos) {
        if (consumed.get(number)) fail(new IllegalStateException("record " + number + " was consumed twice"));
        consumed.set(number);
        consumedCount++;
        phaseAt(dueNanos(number)).endToEnd.record(nanos - dueNanos(number));
    }

    synchronized void mark(long requests) {
        phases.add(new Phase(consumedCount, requests));
    }

    void fail(Throwable error) {
        failure.compareAndSet(null, error);
    }

    /** Waits until each of the first `count` records is acknowledged and consumed. */
    void awaitDelivery(int count) throws InterruptedException {
        await(() -> isDelivered(count), () -> missing(count));
    }

    /** Waits for a condition, and throws if a client has failed. */
    void await(BooleanSupplier condition, Supplier<String> what) throws InterruptedException {
        long deadline = System.nanoTime() + TIMEOUT_SECONDS * 1_000_000_000L;
        while (failure.get() == null && !condition.getAsBoolean()) {
            if (System.nanoTime() - deadline > 0) {
                throw new IllegalStateException("timed out after " + TIMEOUT_SECONDS + " s waiting for " + what.get());
            }
            Thread.sleep(10);
        }
        if (failure.get() != null) throw new IllegalStateException("a client failed", failure.get());
    }

    /** The phases between the first mark and the last. */
    String toJson() {
        List<Phase> marked = new ArrayList<>(phases);
        StringJoiner json = new StringJoiner(",", "{\"phases\":[", "]}");
        for (int index = 1; index + 1 < marked.size(); index++) json.add(marked.get(index).toJson(marked.get(index + 1)));
        return json.toString();
    }

    private synchronized boolean isDelivered(int count) {
        return acknowledged.nextClearBit(0) >= count && consumed.nextClearBit(0) >= count;
    }

    private synchronized String missing(int count) {
        return count + " records, of which " + acknowledged.get(0, count).cardinality() + " were acknowledged and "
            + consumed.get(0, count).cardinality() + " were consumed";
    }

    private int burst() {
        return Math.max(1, options.transactionRecords());
    }

    private Phase phaseAt(long nanos) {
        int index = phases.size() - 1;
        while (index > 0 && phases.get(index).startNanos - nanos > 0) index--;
        return phases.get(index);
    }
}
