import java.util.concurrent.atomic.AtomicLongArray;

/** Counts durations from 1 µs to 20 minutes in buckets that are 0.5% wide. Any thread may record. */
final class Histogram {
    private static final double LOG_WIDTH = Math.log(1.005);
    private final AtomicLongArray counts = new AtomicLongArray(4200);

    void record(long nanos) {
        int bucket = (int) (Math.log(Math.max(1, nanos / 1e3)) / LOG_WIDTH);
        counts.incrementAndGet(Math.min(bucket, counts.length() - 1));
    }

    /** The upper bound of the bucket that holds the quantile, or 0 if the histogram is empty. */
    double quantileMillis(double quantile) {
        long total = 0;
        for (int bucket = 0; bucket < counts.length(); bucket++) total += counts.get(bucket);
        long remaining = (long) Math.ceil(quantile * total);
        int bucket = 0;
        while (remaining > 0) remaining -= counts.get(bucket++);
        return total == 0 ? 0 : Math.exp(bucket * LOG_WIDTH) / 1e3;
    }
}
