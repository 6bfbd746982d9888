package differential;

import com.fasterxml.jackson.databind.JsonNode;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.EnumMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.Collectors;

/** Counts histories and findings, and writes them to the output directory. */
final class Report {
    private final Path output;
    private final long startMs = Tasks.nowMs();
    private final Coverage coverage = new Coverage();
    private final Map<String, Integer> counts = new LinkedHashMap<>();
    private final Map<String, Integer> failures = new TreeMap<>();
    private final Map<String, Integer> unrepeatable = new TreeMap<>();
    private final Map<Tolerance, Integer> tolerated = new EnumMap<>(Tolerance.class);
    private int files;

    Report(Path output) {
        this.output = output;
    }

    void count(JsonNode setup, Execution execution) {
        counts.merge("histories", 1, Integer::sum);
        counts.merge("on three nodes", setup.get("nodes").asInt() == 3 ? 1 : 0, Integer::sum);
        counts.merge("with a restart", execution.hasRestarted() ? 1 : 0, Integer::sum);
        counts.merge("cut short by a difference", execution.hasDiverged() ? 1 : 0, Integer::sum);
        counts.merge("steps", execution.steps.size(), Integer::sum);
        execution.tolerated.forEach(tolerance -> tolerated.merge(tolerance, 1, Integer::sum));
        coverage.add(setup, execution.steps);
    }

    boolean countIfKnown(Execution.Finding finding) {
        return failures.computeIfPresent(finding.signature(), (signature, count) -> count + 1) != null;
    }

    void failure(String name, JsonNode setup, Execution.Finding finding) {
        failures.merge(finding.signature(), 1, Integer::sum);
        write("FAIL", name, setup, finding);
    }

    /** A difference that no replay showed again, as when a loaded machine delays one side. */
    void unrepeatable(String name, JsonNode setup, Execution.Finding finding) {
        unrepeatable.merge(finding.signature(), 1, Integer::sum);
        write("UNREPEATABLE", name, setup, finding);
    }

    void writeTrace(String name, List<String> trace) {
        Tasks.unchecked(() -> Files.write(output.resolve(name + ".trace"), trace));
    }

    /** Prints the summary. Returns whether histories ran, and none failed. */
    boolean finish() {
        List<String> lines = new ArrayList<>();
        failures.forEach((signature, count) -> lines.add(count + " x " + signature));
        unrepeatable.forEach((signature, count) -> lines.add(count + " x unrepeatable: " + signature));
        lines.add(counts.entrySet().stream().map(count -> count.getValue() + " " + count.getKey()).collect(Collectors.joining(", ")));
        Path file = output.resolve("report.txt");
        lines.add(failures.size() + " kinds of unexplained differences in " + seconds() + " s; coverage is in " + file);
        lines.forEach(System.out::println);
        lines.add("Histories with a tolerated difference: " + tolerated);
        lines.addAll(coverage.describe());
        Tasks.unchecked(() -> Files.write(file, lines));
        return failures.isEmpty() && !counts.isEmpty();
    }

    private void write(String verdict, String name, JsonNode setup, Execution.Finding finding) {
        String unique = name + "-" + ++files;
        Path file = output.resolve(unique + ".jsonl");
        new History(setup, finding.steps()).write(file, finding.signature() + "\n" + finding.detail());
        writeTrace(unique, finding.trace());
        System.out.printf("%s after %d s: %s%n  %.400s%n  %d steps: %s%n", verdict, seconds(), finding.signature(), finding.detail(),
            finding.steps().size(), file);
    }

    private long seconds() {
        return (Tasks.nowMs() - startMs) / 1000;
    }
}
