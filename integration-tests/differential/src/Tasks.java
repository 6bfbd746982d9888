package differential;

import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;

/** Threads and waiting. */
final class Tasks {
    private static final ExecutorService POOL = Executors.newCachedThreadPool();

    private Tasks() {
    }

    static <T> CompletableFuture<T> start(Supplier<T> task) {
        return CompletableFuture.supplyAsync(task, POOL);
    }

    /** Waits for the result, and throws what the task threw. */
    static <T> T join(CompletableFuture<T> future) {
        try {
            return future.join();
        } catch (CompletionException error) {
            throw error.getCause() instanceof RuntimeException cause ? cause : error;
        }
    }

    /** Applies the task to all items concurrently. No task outlives the call, even if one fails. */
    static <T, R> List<R> map(List<T> items, Function<T, R> task) {
        List<CompletableFuture<R>> futures = items.stream().map(item -> start(() -> task.apply(item))).toList();
        futures.forEach(future -> future.exceptionally(error -> null).join());
        return futures.stream().map(Tasks::join).toList();
    }

    static <T> void each(List<T> items, Consumer<T> task) {
        map(items, item -> {
            task.accept(item);
            return item;
        });
    }

    /** Whether the condition became true in time. */
    static boolean within(long timeoutMs, BooleanSupplier condition) {
        long start = nowMs();
        while (!condition.getAsBoolean()) {
            long elapsed = nowMs() - start;
            if (elapsed >= timeoutMs) {
                return false;
            }
            sleep(Math.min(200, 2 + elapsed / 4));
        }
        return true;
    }

    static long nowMs() {
        return System.nanoTime() / 1_000_000;
    }

    static void sleep(long ms) {
        unchecked(() -> {
            Thread.sleep(ms);
            return null;
        });
    }

    static <T> T unchecked(Callable<T> task) {
        try {
            return task.call();
        } catch (RuntimeException error) {
            throw error;
        } catch (Exception error) {
            throw new IllegalStateException(error);
        }
    }
}
