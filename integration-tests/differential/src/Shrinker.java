package differential;

import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Set;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** Removes steps from a history as long as its finding recurs. */
record Shrinker(Clusters clusters) {
    private static final int REPLAYS = 2;
    private static final int SHRINK_MS = 60_000;

    /** Replays the histories of one round's findings. Returns the signatures that occur again. */
    Set<String> recurring(Collection<Execution.Finding> findings) {
        List<List<Step>> histories = findings.stream().filter(finding -> !finding.isConclusive())
            .collect(Collectors.toMap(Execution.Finding::signature, Execution.Finding::steps, (first, second) -> first)).values().stream()
            .flatMap(steps -> Collections.nCopies(REPLAYS, steps).stream()).toList();
        return Round.replay(clusters, histories).stream().flatMap(execution -> execution.findings.stream())
            .map(Execution.Finding::signature).collect(Collectors.toSet());
    }

    Execution.Finding shrink(Execution.Finding original) {
        long deadline = Tasks.nowMs() + SHRINK_MS;
        Execution.Finding best = original;
        for (String shared : List.of(Step.RESTART, Step.CONFIGURE_BROKERS)) {
            List<Step> without = best.steps().stream().filter(step -> !step.is(shared)).toList();
            if (without.size() < best.steps().size() && Tasks.nowMs() < deadline) {
                best = shortest(best, List.of(without));
            }
        }
        if (Tasks.nowMs() < deadline) {
            List<Step> steps = best.steps();
            Step last = steps.get(steps.size() - 1);
            best = shortest(best, Stream.<Predicate<Step>>of(step -> false, step -> step.is("CreateTopics"),
                step -> step.is("CreateTopics", "Produce"), step -> step.is("CreateTopics") || step.client().equals(last.client()),
                step -> step.is("CreateTopics") || step.to().equals(last.to()), step -> !step.isReadOnly())
                .map(needed -> steps.stream().filter(step -> step == last || step.isShared() || needed.test(step)).toList()).toList());
        }
        int size = Math.max(1, best.steps().size() / 4);
        while (size > 0 && Tasks.nowMs() < deadline) {
            int before = best.steps().size();
            best = removeChunks(best, size, deadline);
            size = size == 1 && best.steps().size() < before ? 1 : size / 2;
        }
        return best;
    }

    /** Tries several chunks at once, from the end, and then the removal of all that were dispensable by themselves. */
    private Execution.Finding removeChunks(Execution.Finding start, int size, long deadline) {
        Execution.Finding best = start;
        int end = start.steps().size() - 1;
        while (end > 0 && Tasks.nowMs() < deadline) {
            List<List<Step>> candidates = new ArrayList<>();
            for (; end > 0 && candidates.size() < clusters.options.number("jobs"); end -= size) {
                List<Step> chunk = start.steps().subList(Math.max(0, end - size), end);
                candidates.add(best.steps().stream().filter(step -> step.isShared() || !contains(chunk, step)).toList());
            }
            List<List<Step>> combined = new ArrayList<>();
            for (Execution.Finding found : attempt(best, candidates)) {
                best = combined.isEmpty() ? found : best;
                List<Step> previous = combined.isEmpty() ? found.steps() : combined.get(combined.size() - 1);
                combined.add(previous.stream().filter(step -> contains(found.steps(), step)).toList());
            }
            best = combined.size() > 1 ? shortest(best, combined.subList(1, combined.size())) : best;
        }
        return best;
    }

    /** By identity, since a history may repeat a step. */
    private static boolean contains(List<Step> steps, Step wanted) {
        return steps.stream().anyMatch(step -> step == wanted);
    }

    private Execution.Finding shortest(Execution.Finding best, List<List<Step>> candidates) {
        return attempt(best, candidates).stream().min(Comparator.comparing(found -> found.steps().size())).orElse(best);
    }

    private List<Execution.Finding> attempt(Execution.Finding wanted, List<List<Step>> candidates) {
        return Round.replay(clusters, candidates).stream()
            .flatMap(execution -> execution.findings.stream().filter(found -> found.signature().equals(wanted.signature())).limit(1))
            .toList();
    }
}
