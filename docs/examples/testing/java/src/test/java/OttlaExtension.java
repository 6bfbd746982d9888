import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;

/** Runs a new Ottla broker for each test. Register it in an instance field. */
public final class OttlaExtension implements BeforeEachCallback, AfterEachCallback {
    // Use a JSON parser instead if your project has one.
    private static final Pattern SERVERS = Pattern.compile("\"bootstrap_servers\":\"([^\"]+)\"");

    private final List<String> command = new ArrayList<>(List.of(
        System.getenv().getOrDefault("OTTLA_BIN", "ottla"), "start", "--for-tests", "--ready-json", "--exit-with-parent"));
    private Path log;
    private Process process;
    private String bootstrapServers;

    /** Overrides a broker setting. */
    public OttlaExtension set(String key, String value) {
        command.addAll(List.of("--set", key + "=" + value));
        return this;
    }

    public String bootstrapServers() {
        return bootstrapServers;
    }

    @Override
    public void beforeEach(ExtensionContext context) throws Exception {
        log = Files.createTempFile("ottla-", ".log");
        process = new ProcessBuilder(command).redirectError(log.toFile()).start();
        var firstLine = new FutureTask<String>(process.inputReader()::readLine);
        new Thread(firstLine).start();
        var servers = SERVERS.matcher(String.valueOf(firstLine.get(30, TimeUnit.SECONDS)));
        if (!servers.find()) throw new IOException("ottla did not start:\n" + Files.readString(log));
        bootstrapServers = servers.group(1);
    }

    @Override
    public void afterEach(ExtensionContext context) throws Exception {
        if (process != null) {
            // The broker stops when its standard input closes, which also happens if the JVM is killed.
            process.getOutputStream().close();
            process.waitFor();
        }
        if (context.getExecutionException().isPresent()) System.err.print(Files.readString(log));
        Files.delete(log);
    }
}
