package differential;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Phaser;
import java.util.function.Consumer;

/**
 * Runs histories concurrently, each with its own topics and groups. They have the same restarts and broker settings, and wait
 * for each other at those steps. So one slow restart of Kafka serves them all, and each history still replays alone.
 */
final class Round extends Phaser {
    final Clusters clusters;
    private volatile Step next;
    private volatile CompletableFuture<List<JsonNode>> responses;

    private Round(Clusters clusters, int histories) {
        super(histories);
        this.clusters = clusters;
    }

    static List<Execution> run(Clusters clusters, List<Consumer<Execution>> histories) {
        Round round = new Round(clusters, histories.size());
        List<Execution> executions = Tasks.map(histories, history -> {
            Execution execution = new Execution(clusters, round);
            try {
                history.accept(execution);
                return execution;
            } finally {
                execution.close();
                round.arriveAndDeregister();
            }
        });
        clusters.resetDynamicSettings();
        return executions;
    }

    static List<Execution> replay(Clusters clusters, List<List<Step>> histories) {
        return run(clusters, histories.stream().<Consumer<Execution>>map(steps -> execution -> steps.forEach(execution::run)).toList());
    }

    Options options() {
        return clusters.options;
    }

    List<JsonNode> share(Step step) {
        next = step;
        arriveAndAwaitAdvance();
        return Tasks.join(responses);
    }

    @Override
    protected boolean onAdvance(int phase, int histories) {
        if (histories > 0) {
            responses = Tasks.start(() -> clusters.apply(next));
        }
        return histories == 0;
    }
}
