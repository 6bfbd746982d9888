package differential;

import com.fasterxml.jackson.databind.JsonNode;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;

/** A file with one line of JSON for the cluster's setup, then one per step. Lines that begin with "#" are comments. */
record History(JsonNode setup, List<Step> steps) {
    static History read(Path file) {
        List<JsonNode> lines = Tasks.unchecked(() -> Files.readAllLines(file)).stream()
            .filter(line -> !line.isBlank() && !line.startsWith("#")).map(Json::parse).toList();
        if (lines.size() < 2 || !lines.get(0).has("nodes")) {
            throw new IllegalArgumentException(file + " is not a history: it needs a line with the setup and at least one step");
        }
        return new History(lines.get(0), lines.stream().skip(1).map(Step::parse).toList());
    }

    void write(Path file, String comment) {
        List<String> lines = new ArrayList<>(comment.lines().map(line -> "# " + line).toList());
        lines.add(setup.toString());
        steps.forEach(step -> lines.add(step.toString()));
        Tasks.unchecked(() -> Files.write(file, lines));
    }
}
