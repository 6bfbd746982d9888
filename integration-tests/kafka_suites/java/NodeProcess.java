package org.apache.kafka.common.test;

import java.io.IOException;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.net.Socket;
import java.net.URL;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.utils.Utils;

/** One node: Ottla's binary, or Apache Kafka as the control. */
final class NodeProcess {
    static final boolean IS_KAFKA = "kafka".equals(System.getenv("INTEGRATION_KIND"));
    private static final long START_SECONDS = IS_KAFKA ? 240 : 45;
    private static final String JAAS = """
        KafkaServer {
            org.apache.kafka.common.security.plain.PlainLoginModule required
            username="%1$s" password="%2$s" user_%1$s="%2$s" user_%3$s="%4$s";
        };
        """.formatted(JaasUtils.KAFKA_PLAIN_ADMIN, JaasUtils.KAFKA_PLAIN_ADMIN_PASSWORD,
            JaasUtils.KAFKA_PLAIN_USER1, JaasUtils.KAFKA_PLAIN_USER1_PASSWORD);

    private final int id;
    private final String directory;
    private final Properties settings = new Properties();
    private final MetadataLog metadata;
    private KafkaConfig config;
    /** Null while the test wants the node stopped. */
    private volatile Process process;

    NodeProcess(int id, String directory, Map<String, Object> initial) {
        this.id = id;
        this.directory = directory;
        configure(initial);
        metadata = new MetadataLog(id, Path.of(setting("metadata.log.dir")));
    }

    int id() {
        return id;
    }

    MetadataLog metadata() {
        return metadata;
    }

    String setting(String key) {
        return settings.getProperty(key, "");
    }

    /** The static settings; dynamic changes do not show here. */
    synchronized KafkaConfig config() {
        if (config == null) {
            config = new KafkaConfig(settings, false);
        }
        return config;
    }

    synchronized void configure(Map<String, Object> changes) {
        changes.forEach((key, value) -> settings.put(key, text(value)));
        config = null;
    }

    int port(ListenerName listener) {
        Matcher address = Pattern.compile("(?i)\\b" + listener.value() + "://[^:,]*:(\\d+)").matcher(setting("listeners"));
        if (!address.find()) {
            throw new IllegalArgumentException("node " + id + " has no listener " + listener.value());
        }
        return Integer.parseInt(address.group(1));
    }

    boolean isStarted() {
        return process != null;
    }

    void format(List<String> options) {
        rejectTestPlugins();
        List<String> arguments = command("kafka.tools.StorageTool", "kafka-storage");
        arguments.addAll(List.of("format", "--config", writeSettings()));
        arguments.addAll(options);
        if (exitStatus(spawn(arguments)) != 0) {
            throw new IllegalStateException("failed to format node " + id + ": " + log());
        }
    }

    void launch() {
        if (process == null) {
            List<String> arguments = command("kafka.Kafka", "start");
            arguments.add(writeSettings());
            process = spawn(arguments);
        }
    }

    void awaitListener(ListenerName listener) {
        await("open " + listener.value(), () -> {
            try (Socket socket = new Socket("localhost", port(listener))) {
                return socket.isConnected();
            } catch (IOException e) {
                return false;
            }
        });
    }

    void awaitBrokers(Set<Integer> brokers, ListenerName listener) {
        awaitListener(listener);
        await("see brokers " + brokers + " unfenced", () -> brokers.stream().allMatch(metadata.cache()::hasAliveBroker));
    }

    /** A graceful shutdown. */
    void stop() {
        end(false);
    }

    /** Kills the node, and copies its log into the test's. */
    void destroy() {
        end(true);
        String log = log();
        log.lines().filter(line -> line.contains("panicked")).findFirst()
            .ifPresent(line -> ResultListener.failCurrentTest("crash: node " + id + ": " + line));
        System.out.println("log of node " + id + "\n" + log);
    }

    private void end(boolean kill) {
        Process ending = process;
        process = null;
        if (ending == null) {
            return;
        }
        if (!ending.isAlive()) {
            ResultListener.failCurrentTest("crash: node " + id + " exited with status " + ending.exitValue());
        } else if (kill) {
            ending.destroyForcibly();
        } else {
            ending.destroy();
        }
        exitStatus(ending);
    }

    private void await(String what, BooleanSupplier condition) {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(START_SECONDS);
        while (!condition.getAsBoolean()) {
            if (!process.isAlive()) {
                process = null;
                throw new IllegalStateException("failed to start node " + id + ": " + log());
            }
            if (System.nanoTime() > deadline) {
                throw new AssertionError("node " + id + " failed to " + what + " within " + START_SECONDS + " s: " + log());
            }
            Utils.sleep(40);
        }
    }

    private void rejectTestPlugins() {
        settings.forEach((key, value) -> {
            for (String name : value.toString().split(",")) {
                URL source = name.matches("[\\w.$]+") ? ClassLoader.getSystemResource(name.replace('.', '/') + ".class") : null;
                if (source != null && source.toString().matches(".*-test(-fixtures)?\\.jar!.*")) {
                    throw JvmInternals.needed("a test class as plug-in in " + key);
                }
            }
        });
    }

    private List<String> command(String kafkaClass, String ottlaCommand) {
        return new ArrayList<>(IS_KAFKA
            ? List.of("java", "-Xmx400m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", jaasOption(),
                "-Djava.io.tmpdir=" + directory, "-cp", System.getProperty("kafka.jars"), kafkaClass)
            : List.of(System.getenv("OTTLA_BIN"), ottlaCommand));
    }

    private Process spawn(List<String> command) {
        ProcessBuilder builder = new ProcessBuilder(command).redirectErrorStream(true);
        builder.environment().put("KAFKA_OPTS", jaasOption());
        try {
            return builder.redirectOutput(ProcessBuilder.Redirect.appendTo(file("log").toFile())).start();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    private String writeSettings() {
        try (OutputStream out = Files.newOutputStream(file("properties"))) {
            settings.store(out, null);
            Files.writeString(file("jaas"), JAAS);
            return file("properties").toString();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    private String log() {
        try {
            return Files.exists(file("log")) ? Files.readString(file("log")) : "";
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    private String jaasOption() {
        return "-Djava.security.auth.login.config=" + file("jaas");
    }

    private Path file(String extension) {
        return Path.of(directory, id + "." + extension);
    }

    /** Process.onExit would start a thread, which the tests report as a leak. */
    private static int exitStatus(Process child) {
        try {
            return child.waitFor();
        } catch (InterruptedException e) {
            child.destroyForcibly();
            throw new IllegalStateException("interrupted while waiting for process " + child.pid(), e);
        }
    }

    private static String text(Object value) {
        if (value instanceof Password password) {
            return password.value();
        }
        if (value instanceof Collection<?> items) {
            return items.stream().map(NodeProcess::text).collect(Collectors.joining(","));
        }
        return value instanceof Class<?> type ? type.getName() : String.valueOf(value);
    }
}
