package org.apache.kafka.common.test;

import java.io.File;
import java.io.IOException;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Collectors;
import kafka.server.BrokerServer;
import kafka.server.ControllerServer;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.utils.Utils;

/**
 * Shadows Kafka's class of this name, and runs each node as a process. Cluster tests and the EmbeddedKafkaCluster classes of Streams and
 * Connect all start their nodes through it, so it is the only class that is replaced.
 */
public final class KafkaClusterTestKit implements AutoCloseable {
    private final TestKitNodes nodes;
    private final ClusterSettings settings;
    private final Map<Integer, NodeProcess> processes = new TreeMap<>();
    private final Map<Integer, BrokerServer> brokers = new TreeMap<>();
    private final Map<Integer, ControllerServer> controllers = new TreeMap<>();
    private final MockFaultHandler faults = new MockFaultHandler("unused");

    /** Collects the settings that all nodes share. */
    public static final class Builder {
        private final TestKitNodes nodes;
        private final Map<String, Object> shared = new HashMap<>();
        private boolean dynamicQuorum;

        public Builder(TestKitNodes nodes) {
            this.nodes = nodes;
        }

        public Builder setConfigProp(String key, Object value) {
            shared.put(key, value);
            return this;
        }

        public Builder setStandalone(boolean standalone) {
            dynamicQuorum = standalone;
            return this;
        }

        public KafkaClusterTestKit build() {
            return new KafkaClusterTestKit(nodes, new ClusterSettings(nodes, shared, dynamicQuorum));
        }
    }

    private KafkaClusterTestKit(TestKitNodes nodes, ClusterSettings settings) {
        this.nodes = nodes;
        this.settings = settings;
        nodes.brokerNodes().keySet().forEach(id -> brokers.put(id, new ServerStubs(process(id), nodes).server(BrokerServer.class)));
        nodes.controllerNodes().keySet()
            .forEach(id -> controllers.put(id, new ServerStubs(process(id), nodes).server(ControllerServer.class)));
    }

    public void format() {
        processes.forEach((id, process) -> process.format(settings.formatArguments(id)));
    }

    public void startup() {
        controllers.keySet().forEach(id -> process(id).launch());
        processes.values().forEach(NodeProcess::launch);
        controllers.keySet().forEach(id -> process(id).awaitListener(nodes.controllerListenerName()));
        waitForReadyBrokers();
    }

    public void waitForReadyBrokers() {
        Set<Integer> running = brokers.keySet().stream().filter(id -> process(id).isStarted()).collect(Collectors.toSet());
        running.forEach(id -> process(id).awaitBrokers(running, nodes.brokerListenerName()));
    }

    public void restartBroker(int id, Map<String, Object> overrides) {
        brokers.get(id).shutdown();
        process(id).configure(overrides);
        brokers.get(id).startup();
    }

    public void restartBrokersWithSwappedClientListenerPorts(int first, int second) {
        String listeners = process(first).setting("listeners");
        brokers.get(second).shutdown();
        restartBroker(first, Map.of("listeners", process(second).setting("listeners")));
        restartBroker(second, Map.of("listeners", listeners));
    }

    public String bootstrapServers() {
        return addresses(brokers.keySet(), nodes.brokerListenerName());
    }

    public String bootstrapControllers() {
        return addresses(controllers.keySet(), nodes.controllerListenerName());
    }

    public Map<Integer, BrokerServer> brokers() {
        return brokers;
    }

    public Map<Integer, ControllerServer> controllers() {
        return controllers;
    }

    public TestKitNodes nodes() {
        return nodes;
    }

    public MockFaultHandler fatalFaultHandler() {
        throw JvmInternals.needed("the fatal fault handler");
    }

    public MockFaultHandler nonFatalFaultHandler() {
        return faults;
    }

    public SslManager sslManager() {
        return settings.certificates();
    }

    @Override
    public void close() throws IOException {
        processes.values().forEach(NodeProcess::destroy);
        Utils.delete(new File(nodes.baseDirectory()));
    }

    private NodeProcess process(int id) {
        return processes.computeIfAbsent(id, key -> new NodeProcess(id, nodes.baseDirectory(), settings.ofNode(id)));
    }

    private String addresses(Set<Integer> ids, ListenerName listener) {
        return ids.stream().map(id -> "localhost:" + process(id).port(listener)).collect(Collectors.joining(","));
    }
}
