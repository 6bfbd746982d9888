package differential;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Random;
import java.util.SplittableRandom;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** Seeded random choices. */
final class Draw {
    private final SplittableRandom random;

    Draw(long seed) {
        random = new SplittableRandom(seed);
    }

    /** An independent sequence. */
    Draw fork() {
        return new Draw(random.nextLong());
    }

    int below(int bound) {
        return random.nextInt(bound);
    }

    /** Includes both bounds. */
    int between(int low, int high) {
        return random.nextInt(low, high + 1);
    }

    boolean percent(int chance) {
        return below(100) < chance;
    }

    boolean flip() {
        return random.nextBoolean();
    }

    @SafeVarargs
    final <T> T of(T... choices) {
        return choices[below(choices.length)];
    }

    <T> T among(List<T> choices) {
        return choices.get(below(choices.size()));
    }

    <T> List<T> list(int min, int max, Supplier<T> item) {
        return Stream.generate(item).limit(between(min, max)).collect(Collectors.toList());
    }

    <T> List<T> distinct(int min, int max, Supplier<T> item) {
        return new ArrayList<>(new LinkedHashSet<>(list(min, max, item)));
    }

    <T> List<T> shuffled(Collection<T> items) {
        List<T> result = new ArrayList<>(items);
        Collections.shuffle(result, new Random(random.nextLong()));
        return result;
    }

    /** Half of the results compress well. */
    byte[] bytes(int count) {
        byte[] bytes = new byte[count];
        random.nextBytes(bytes);
        if (count > 4 && flip()) {
            Arrays.fill(bytes, 4, count, bytes[0]);
        }
        return bytes;
    }
}
