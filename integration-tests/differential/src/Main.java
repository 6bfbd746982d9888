package differential;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.IntFunction;
import java.util.stream.Collectors;
import java.util.stream.IntStream;

/** Generates or replays histories, and reports the findings. See README.md. */
public final class Main {
    private final Options options;
    private final Report report;
    private final long deadline;
    private int shrunk;

    private Main(Options options) {
        this.options = options;
        report = new Report(options.output());
        deadline = Tasks.nowMs() + (long) (options.values().get("minutes").asDouble() * 60_000);
    }

    public static void main(String[] arguments) {
        int status = 2;
        try {
            Options options = new Options(Json.parse(arguments[0]));
            Files.createDirectories(options.output());
            Tolerance.checkDocumented(Files.readString(Path.of(options.text("compatibility"))));
            Main main = new Main(options);
            if (options.list("replay").isEmpty()) {
                main.generate();
            } else {
                main.replay();
            }
            status = main.report.finish() ? 0 : 1;
        } catch (IOException | RuntimeException error) {
            error.printStackTrace();
        }
        System.exit(status);
    }

    private void generate() {
        for (int run = 0; run < options.number("runs") && Tasks.nowMs() < deadline; run++) {
            long seed = options.values().get("seed").asLong() + run;
            Draw draw = new Draw(seed);
            JsonNode setup = Setup.draw(draw, options.values().get("nodes").asInt(seed % 5 == 4 ? 3 : 1));
            System.out.println("seed " + seed + ": " + setup);
            try (Clusters clusters = new Clusters(setup, options)) {
                for (int round = 0; round * setup.get("nodes").asInt() < options.number("rounds") && Tasks.nowMs() < deadline; round++) {
                    runRound(clusters, draw.fork(), seed + "-" + round);
                }
            }
        }
    }

    private void runRound(Clusters clusters, Draw draw, String name) {
        List<Step> shared = Setup.sharedSteps(draw, clusters.setup);
        List<Consumer<Execution>> histories = new ArrayList<>();
        for (int job = 0; job < options.number("jobs"); job++) {
            Draw own = draw.fork();
            histories.add(execution -> new Generator(new World(own, clusters.setup, execution)).run(options.list("areas"), shared));
        }
        judge(clusters, Round.run(clusters, histories), job -> name);
    }

    /** A difference fails the run if a replay shows it again. An invariant that Ottla violates always does. */
    private void judge(Clusters clusters, List<Execution> executions, IntFunction<String> names) {
        Map<Execution.Finding, String> fresh = new LinkedHashMap<>();
        for (int job = 0; job < executions.size(); job++) {
            report.count(clusters.setup, executions.get(job));
            for (Execution.Finding finding : executions.get(job).findings) {
                if (!report.countIfKnown(finding)) {
                    fresh.put(finding, names.apply(job));
                }
            }
        }
        Shrinker shrinker = new Shrinker(clusters);
        Set<String> recurring = shrinker.recurring(fresh.keySet());
        fresh.forEach((finding, name) -> {
            if (!finding.isConclusive() && !recurring.contains(finding.signature())) {
                report.unrepeatable(name, clusters.setup, finding);
            } else if (!report.countIfKnown(finding)) {
                report.failure(name, clusters.setup, shrunk++ < options.number("shrink") ? shrinker.shrink(finding) : finding);
            }
        });
    }

    private void replay() {
        groupBy(options.list("replay").stream().map(Path::of).toList(), History::setup).forEach((setup, all) -> {
            try (Clusters clusters = new Clusters(setup, options)) {
                for (List<Path> files : groupBy(all, history -> history.steps().stream().filter(Step::isShared).toList()).values()) {
                    for (int from = 0; from < files.size(); from += options.number("jobs")) {
                        replayRound(clusters, files.subList(from, Math.min(files.size(), from + options.number("jobs"))));
                    }
                }
            }
        });
    }

    private void replayRound(Clusters clusters, List<Path> files) {
        List<Execution> executions = Round.replay(clusters, files.stream().map(file -> History.read(file).steps()).toList());
        IntFunction<String> names = job -> files.get(job).getFileName().toString().replace(".jsonl", "") + "-replay";
        IntStream.range(0, files.size()).forEach(job -> report.writeTrace(names.apply(job), executions.get(job).trace));
        judge(clusters, executions, names);
    }

    private static <K> Map<K, List<Path>> groupBy(List<Path> files, Function<History, K> key) {
        return files.stream()
            .collect(Collectors.groupingBy(file -> key.apply(History.read(file)), LinkedHashMap::new, Collectors.toList()));
    }
}
