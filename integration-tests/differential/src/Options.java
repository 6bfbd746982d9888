package differential;

import static differential.Json.stream;

import com.fasterxml.jackson.databind.JsonNode;
import java.nio.file.Path;
import java.util.List;

/** The command line, as the program `run` parsed it. */
record Options(JsonNode values) {
    int number(String name) {
        return values.get(name).asInt();
    }

    String text(String name) {
        return values.get(name).asText();
    }

    List<String> list(String name) {
        return stream(values.get(name)).map(JsonNode::asText).toList();
    }

    Path output() {
        return Path.of(text("output"));
    }

    ProcessBuilder python(String script, String... arguments) {
        Path home = Path.of(text("home"));
        ProcessBuilder builder = new ProcessBuilder(text("python"), "-B", home.resolve(script).toString());
        builder.command().addAll(List.of(arguments));
        builder.environment().put("PYTHONPATH", home.getParent().toString());
        return builder;
    }
}
