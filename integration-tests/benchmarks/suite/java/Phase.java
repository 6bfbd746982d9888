import java.util.Locale;
import java.util.concurrent.atomic.AtomicLong;

/** The measurements between two marks. A latency belongs to the phase in which its record was due, however late it arrives. */
final class Phase {
    final long startNanos;
    final Histogram acknowledgement = new Histogram();
    final Histogram endToEnd = new Histogram();
    /** The longest time without an acknowledgement that ended in this phase. */
    final AtomicLong gapNanos = new AtomicLong();
    private final long consumedBefore;
    private final long requestsBefore;

    Phase(long consumedBefore, long requestsBefore) {
        this.startNanos = System.nanoTime();
        this.consumedBefore = consumedBefore;
        this.requestsBefore = requestsBefore;
    }

    String toJson(Phase next) {
        return String.format(Locale.ROOT,
            "{\"seconds\":%.6f,\"records\":%d,\"requests\":%d,\"ack_p99_ms\":%.3f,\"p50_ms\":%.3f,\"p99_ms\":%.3f,\"p999_ms\":%.3f,"
                + "\"max_gap_ms\":%.1f}",
            (next.startNanos - startNanos) / 1e9, next.consumedBefore - consumedBefore, next.requestsBefore - requestsBefore,
            acknowledgement.quantileMillis(0.99), endToEnd.quantileMillis(0.5), endToEnd.quantileMillis(0.99),
            endToEnd.quantileMillis(0.999), gapNanos.get() / 1e6);
    }
}
