package differential;

import static differential.Json.stream;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.PrintWriter;
import java.util.List;
import java.util.stream.IntStream;

/** The processes of one cluster, which nodes.py runs. Node ids begin at 1. */
final class Nodes implements AutoCloseable {
    final String kind;
    private final Process process;
    private final JsonNode nodes;

    Nodes(String kind, JsonNode setup, Options options) {
        this.kind = kind;
        ProcessBuilder command = options.python("nodes.py", kind, setup.toString(), options.output().toString());
        process = Tasks.unchecked(command.redirectError(ProcessBuilder.Redirect.INHERIT)::start);
        nodes = reply();
    }

    List<Integer> ids() {
        return IntStream.rangeClosed(1, nodes.size()).boxed().toList();
    }

    int port(int id) {
        return nodes.get(id - 1).get("port").asInt();
    }

    List<String> directories(int id) {
        return stream(nodes.get(id - 1).get("dirs")).map(JsonNode::asText).toList();
    }

    void restart(JsonNode command) {
        new PrintWriter(process.getOutputStream(), true).println(command);
        reply();
    }

    @Override
    public void close() {
        Tasks.unchecked(() -> {
            process.getOutputStream().close();
            return process.waitFor();
        });
    }

    private JsonNode reply() {
        String line = Tasks.unchecked(process.inputReader()::readLine);
        if (line == null) {
            throw new IllegalStateException("failed to start a node of " + kind + "; its log is in the output directory");
        }
        return Json.parse(line);
    }
}
