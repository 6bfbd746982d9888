package org.apache.kafka.common.test;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import org.apache.kafka.server.common.Feature;
import org.apache.kafka.server.common.MetadataVersion;

/** Turns a test's topology and settings into each node's server.properties and storage format. */
final class ClusterSettings {
    /** The highest stable metadata.version of Kafka 4.4.0. Tests default to the unstable level above it. */
    private static final short METADATA_VERSION_MAX = 33;
    private static final Pattern ANY_PORT = Pattern.compile("(\\w+)://([^:,]*):0");
    /** Kafka's tests expect these values, where Ottla has safer defaults. */
    private static final Map<String, Object> KAFKA_DEFAULTS = Map.of(
        "default.replication.factor", 1,
        "min.insync.replicas", 1,
        "log.flush.interval.messages", Long.MAX_VALUE,
        "ottla.group.share.retry.backoff.ms", 0,
        "ottla.group.share.dead.letters.fallback.enable", false);
    /** The JVM has its own network namespace, so every port below the ephemeral range is free. */
    private static final AtomicInteger NEXT_PORT = new AtomicInteger(10_000);

    private final TestKitNodes nodes;
    private final Map<String, Object> shared;
    private final boolean dynamicQuorum;
    private final Map<String, Integer> ports = new HashMap<>();
    private SslManager certificates;
    private Map<String, Object> tls = Map.of();

    ClusterSettings(TestKitNodes nodes, Map<String, Object> shared, boolean dynamicQuorum) {
        this.nodes = nodes;
        this.shared = shared;
        this.dynamicQuorum = dynamicQuorum;
        if (nodes.brokerListenerProtocol().name.contains("SSL") || nodes.controllerListenerProtocol().name.contains("SSL")) {
            certificates = new SslManager();
            tls = certificates.createSslConfig();
        }
    }

    SslManager certificates() {
        return certificates;
    }

    Map<String, Object> ofNode(int id) {
        TestKitNode broker = nodes.brokerNodes().get(id);
        TestKitNode controller = nodes.controllerNodes().get(id);
        Map<String, Object> settings = defaults(id);
        if (controller == null) {
            // A broker's own value would override the one that a test gives to the controller.
            settings.remove("default.replication.factor");
        }
        Map<String, String> listenerByRole = new TreeMap<>();
        settings.putAll(shared);
        if (broker != null) {
            listenerByRole.put("broker", nodes.brokerListenerName().value() + "://localhost:0");
            settings.put("log.dirs", String.join(",", broker.logDataDirectories()));
            settings.put("metadata.log.dir", broker.metadataDirectory());
            settings.remove("controller.quorum.auto.join.enable");
            settings.putAll(broker.propertyOverrides());
        }
        if (controller != null) {
            listenerByRole.put("controller", nodes.controllerListenerName().value() + "://localhost:0");
            settings.putIfAbsent("log.dirs", controller.metadataDirectory());
            settings.put("metadata.log.dir", controller.metadataDirectory());
            settings.putAll(controller.propertyOverrides());
        }
        settings.put("node.id", id);
        settings.put("process.roles", String.join(",", listenerByRole.keySet()));
        settings.putIfAbsent("listeners", String.join(",", listenerByRole.values()));
        for (String key : List.of("listeners", "advertised.listeners")) {
            settings.computeIfPresent(key, (k, value) -> ANY_PORT.matcher(value.toString())
                .replaceAll(listener -> "$1://$2:" + port(id, listener.group(1))));
        }
        if (!NodeProcess.IS_KAFKA) {
            replaceNoOpPlugins(settings);
        }
        return settings;
    }

    /** Where a test selects a plug-in that does nothing, Ottla runs its real implementation. */
    private void replaceNoOpPlugins(Map<String, Object> settings) {
        if (settings.values().removeIf(value -> String.valueOf(value).contains(".NoOpRemote"))
                && "true".equals(String.valueOf(settings.get("remote.log.storage.system.enable")))) {
            settings.put("ottla.remote.storage.url", "file://" + nodes.baseDirectory() + "/remote");
        }
        if (settings.containsKey("group.share.persister.class.name")) {
            settings.putIfAbsent("share.coordinator.state.topic.replication.factor", 1);
            settings.putIfAbsent("share.coordinator.state.topic.min.isr", 1);
        }
    }

    List<String> formatArguments(int id) {
        short level = (short) Math.min(nodes.bootstrapMetadata().metadataVersion().featureLevel(), METADATA_VERSION_MAX);
        List<String> arguments = new ArrayList<>(
            List.of("--cluster-id=" + nodes.clusterId(), "--release-version", MetadataVersion.fromFeatureLevel(level).version()));
        for (Feature feature : Feature.PRODUCTION_FEATURES) {
            if (feature != Feature.KRAFT_VERSION) {
                String name = feature.featureName();
                arguments.addAll(List.of("--feature", name + "=" + nodes.bootstrapMetadata().featureLevel(name)));
            }
        }
        if (dynamicQuorum && nodes.controllerNodes().containsKey(id)) {
            arguments.add(id == nodes.controllerNodes().firstKey() ? "--standalone" : "--no-initial-controllers");
        }
        return arguments;
    }

    private Map<String, Object> defaults(int node) {
        String broker = nodes.brokerListenerName().value();
        String controller = nodes.controllerListenerName().value();
        Map<String, Object> settings = new HashMap<>(tls);
        settings.put("ottla.admin.listener", "");
        if (!NodeProcess.IS_KAFKA) {
            settings.putAll(KAFKA_DEFAULTS);
        }
        settings.put("log.cleaner.dedupe.buffer.size", 2 << 20);
        // Streams' tests produce timestamps of 1970. On a slow machine, the first retention check would delete their records.
        if ("streams".equals(System.getenv("SUITE")) && !shared.containsKey("log.retention.check.interval.ms")) {
            settings.put("log.initial.task.delay.ms", 3_600_000);
        }
        settings.put("inter.broker.listener.name", broker);
        settings.put("controller.listener.names", controller);
        settings.put("listener.security.protocol.map",
            broker + ":" + nodes.brokerListenerProtocol() + "," + controller + ":" + nodes.controllerListenerProtocol());
        settings.put(dynamicQuorum ? "controller.quorum.bootstrap.servers" : "controller.quorum.voters", nodes.controllerNodes().keySet()
            .stream().map(id -> (dynamicQuorum ? "" : id + "@") + "localhost:" + port(id, controller)).collect(Collectors.joining(",")));
        if (nodes.controllerListenerProtocol().name.contains("SASL")
                || nodes.brokerNodes().containsKey(node) && nodes.brokerListenerProtocol().name.contains("SASL")) {
            settings.put("sasl.enabled.mechanisms", "PLAIN");
            settings.put("sasl.mechanism.inter.broker.protocol", "PLAIN");
            settings.put("sasl.mechanism.controller.protocol", "PLAIN");
            settings.put("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
            settings.put("super.users", "User:" + JaasUtils.KAFKA_PLAIN_ADMIN);
        }
        return settings;
    }

    private int port(int id, String listener) {
        return ports.computeIfAbsent(id + listener, key -> NEXT_PORT.getAndIncrement());
    }
}
