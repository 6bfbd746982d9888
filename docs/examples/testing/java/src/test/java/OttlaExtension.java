import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;

/**
 * Runs an Ottla broker or cluster. With {@code @RegisterExtension}, an instance field gives each test its own, and a
 * static field one to the class and its nested classes. Without the annotation, it runs from its first use until the
 * JVM exits.
 */
public final class OttlaExtension implements BeforeAllCallback, BeforeEachCallback, AfterEachCallback {
    private final List<String> flags = new ArrayList<>();
    private final List<Node> nodes = new ArrayList<>();
    private final List<Socket> reservedPorts = new ArrayList<>();
    private int nodeCount = 1;
    private int leases;

    /** Overrides a broker setting. */
    public OttlaExtension set(String key, String value) {
        return configure(() -> flags.add("--set=" + key + "=" + value));
    }

    /** Adds topics such as "audit" or "orders:3", which has three partitions. */
    public OttlaExtension topics(String... topics) {
        return configure(() -> List.of(topics).forEach(topic -> flags.add("--topic=" + topic)));
    }

    /** Runs a cluster with the node ids 1 to {@code count}, and up to three replicas per partition. */
    public OttlaExtension nodes(int count) {
        if (count < 1) throw new IllegalArgumentException("a cluster needs at least one node, not " + count);
        return configure(() -> nodeCount = count);
    }

    /** Starts the nodes unless they run, because Spring may need them before JUnit's first callback. */
    public synchronized String bootstrapServers() {
        if (nodes.isEmpty()) start();
        return String.join(",", nodes.stream().map(node -> node.address).toList());
    }

    /** Stops a node for good. */
    public synchronized void stopNode(int id) {
        nodes.get(id - 1).stop();
    }

    @Override
    public void beforeAll(ExtensionContext context) {
        lease(context);
    }

    @Override
    public void beforeEach(ExtensionContext context) {
        lease(context);
    }

    @Override
    public synchronized void afterEach(ExtensionContext context) {
        if (context.getExecutionException().isPresent()) System.err.print(logs());
    }

    private synchronized OttlaExtension configure(Runnable change) {
        if (!nodes.isEmpty()) throw new IllegalStateException("ottla already runs; configure it in the field's initializer");
        change.run();
        return this;
    }

    /** JUnit closes a store after all callbacks, so a Spring context can close its clients while the nodes run. */
    private synchronized void lease(ExtensionContext context) {
        bootstrapServers();
        leases++;
        context.getStore(ExtensionContext.Namespace.create(this)).put(context.getUniqueId(), (Lease) this::release);
    }

    private synchronized void release() throws IOException {
        if (--leases > 0) return;
        nodes.forEach(Node::stop);
        nodes.clear();
        for (Socket port : reservedPorts) port.close();
        reservedPorts.clear();
    }

    private void start() {
        try {
            for (List<String> topology : topologies()) nodes.add(new Node(topology, flags));
            for (Node node : nodes) node.awaitReady();
        } catch (Exception cause) {
            var failure = new IllegalStateException("ottla did not start:\n" + logs(), cause);
            nodes.forEach(Node::stop);
            nodes.clear();
            throw failure;
        }
    }

    /** Returns the flags that place each node in the cluster. */
    private List<List<String>> topologies() throws IOException {
        if (nodeCount == 1) return List.of(List.of());
        var voters = new ArrayList<String>();
        var topologies = new ArrayList<List<String>>();
        for (int id = 1; id <= nodeCount; id++) {
            String controller = "127.0.0.1:" + reservePort();
            voters.add(id + "@" + controller);
            topologies.add(new ArrayList<>(List.of(
                "--set=node.id=" + id, "--set=listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://" + controller)));
        }
        String clusterId = Base64.getUrlEncoder().withoutPadding().encodeToString(UUID.randomUUID().toString().substring(20).getBytes());
        var shared = new ArrayList<>(List.of("--cluster-id=" + clusterId, "--wait-for-brokers=" + nodeCount,
            "--set=controller.quorum.voters=" + String.join(",", voters), "--set=controller.quorum.bootstrap.servers="));
        for (String prefix : List.of("default", "offsets.topic", "transaction.state.log", "share.coordinator.state.topic")) {
            shared.add("--set=" + prefix + ".replication.factor=" + Math.min(nodeCount, 3));
        }
        for (String key : List.of("min.insync.replicas", "transaction.state.log.min.isr", "share.coordinator.state.topic.min.isr")) {
            shared.add("--set=" + key + "=" + (nodeCount < 3 ? 1 : 2));
        }
        topologies.forEach(topology -> topology.addAll(shared));
        return topologies;
    }

    /** The socket never listens, so a node can bind its port, but the system gives that port to nobody else. */
    private int reservePort() throws IOException {
        var socket = new Socket();
        reservedPorts.add(socket);
        socket.setReuseAddress(true);
        socket.bind(new InetSocketAddress(0));
        return socket.getLocalPort();
    }

    private String logs() {
        return String.join("\n", nodes.stream().map(node -> node.log.toString()).toList());
    }

    // JUnit before 5.13 closes only a CloseableResource.
    @SuppressWarnings("deprecation")
    private interface Lease extends AutoCloseable, ExtensionContext.Store.CloseableResource {
        @Override
        void close() throws IOException;
    }

    /** A child process. If the JVM ends first, its standard input closes, so it stops and deletes its directory. */
    private static final class Node {
        // Use a JSON parser instead if your project has one.
        private static final Pattern READY = Pattern.compile("\"bootstrap_servers\":\"([^\"]+)\"");

        final Process process;
        final ByteArrayOutputStream log = new ByteArrayOutputStream();
        private final Future<Long> logEnd;
        String address;

        Node(List<String> topology, List<String> flags) throws IOException {
            var builder = new ProcessBuilder(
                System.getenv().getOrDefault("OTTLA_BIN", "ottla"), "start", "--for-tests", "--ready-json", "--exit-with-parent");
            builder.command().addAll(topology);
            builder.command().addAll(flags);
            process = builder.start();
            logEnd = inBackground(() -> process.getErrorStream().transferTo(log));
        }

        void awaitReady() throws Exception {
            String line = inBackground(process.inputReader()::readLine).get(30, TimeUnit.SECONDS);
            if (line == null) logEnd.get(30, TimeUnit.SECONDS);
            var ready = READY.matcher(String.valueOf(line));
            if (!ready.find()) throw new IOException("the node printed no readiness line");
            address = ready.group(1);
        }

        /** Repeating SIGTERM limits the shutdown to a second, also without a quorum. SIGKILL would leave the directory. */
        void stop() {
            while (process.isAlive()) {
                process.destroy();
                process.onExit().completeOnTimeout(process, 100, TimeUnit.MILLISECONDS).join();
            }
        }

        private static <T> Future<T> inBackground(Callable<T> work) {
            var task = new FutureTask<>(work);
            var thread = new Thread(task, "ottla-reader");
            thread.setDaemon(true);
            thread.start();
            return task;
        }
    }
}
