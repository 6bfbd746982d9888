package differential;

import static differential.Json.object;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import differential.Uncertainty.Cause;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.EnumSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.protocol.Errors;

/** Runs one history on both clusters in lockstep, and compares each pair of responses. */
final class Execution {
    static final String PREFIX_PATTERN = "h\\d{6}-";
    /** The only field of the response of a side that is still waiting. */
    static final String PARKED = "parked";
    /** How much later than the other side a side may respond, or reach a state. */
    private static final int LAG_MS = 2500;
    /** A request that neither side responds to within this time is waiting for a later step. */
    private static final int PARK_MS = 120;
    private static final AtomicInteger COUNT = new AtomicInteger();

    /** An unexplained difference or a violated invariant, with the steps and the trace up to it. */
    record Finding(String signature, String detail, boolean isConclusive, List<Step> steps, List<String> trace) {
    }

    private record InFlight(Step step, List<CompletableFuture<Side.Exchange>> sides) {
        long done() {
            return sides.stream().filter(CompletableFuture::isDone).count();
        }
    }

    final Uncertainty uncertainty = new Uncertainty();
    final List<Step> steps = new ArrayList<>();
    final List<Finding> findings = new ArrayList<>();
    final List<String> trace = new ArrayList<>();
    final Set<Tolerance> tolerated = EnumSet.noneOf(Tolerance.class);
    private final Round round;
    private final List<Side> sides;
    private final List<Settler> settlers;
    private final Groups groups;
    private final Map<String, InFlight> parked = new TreeMap<>();
    private List<String> lastErrors = List.of();
    private boolean diverged;
    private boolean failed;

    Execution(Clusters clusters, Round round) {
        this.round = round;
        String prefix = String.format("h%06d-", COUNT.incrementAndGet() % 1_000_000);
        long startMs = System.currentTimeMillis();
        sides = clusters.both.stream().map(nodes -> new Side(nodes, prefix, startMs, uncertainty)).toList();
        settlers = sides.stream().map(Settler::new).toList();
        groups = new Groups(sides, uncertainty);
    }

    /** What Kafka's clients know. */
    ClientState state() {
        return sides.get(0).state;
    }

    int nodes() {
        return sides.get(0).nodes.ids().size();
    }

    /** The current step. A difference may also be in a probe that follows it, or in a parked request that it completes. */
    Step current() {
        return steps.get(steps.size() - 1);
    }

    /** Whether Kafka returned one of these errors for the latest request with effects. */
    boolean failedWith(String... errors) {
        return Stream.of(errors).anyMatch(lastErrors::contains);
    }

    /** Whether the setup or a step has set this broker setting to false. */
    boolean hasDisabled(String name) {
        return round.clusters.setup.path("settings").path(name).asText().equals("false")
            || steps.stream().filter(Step::isShared).flatMap(step -> step.body().findParents("name").stream())
                .anyMatch(setting -> setting.get("name").asText().equals(name) && setting.path("value").asText().equals("false"));
    }

    /** Whether the current step is a successful heartbeat of a member that stays in its group. */
    boolean isAfterHeartbeat() {
        return current().name().endsWith("GroupHeartbeat") && state().get(current().client() + ".joined").asBoolean();
    }

    /** Whether the difference is in a partition for which the request names a leader epoch that Kafka has lost. */
    boolean namesLostEpoch(Difference difference, String field) {
        int index = difference.sibling(difference.step().is("Fetch") ? "partitionIndex" : "partition").asInt();
        TopicPartition partition = new TopicPartition(difference.path().get(1).replaceAll("[\\[\\]]", ""), index);
        return new LogObserver(sides.get(0)).namesLostEpoch(state().resolve(difference.step().body()), partition, field);
    }

    boolean hasRestarted() {
        return steps.stream().anyMatch(step -> step.is(Step.RESTART));
    }

    /** Whether a difference has left the sides in different states. Then only the final read still runs. */
    boolean hasDiverged() {
        return diverged;
    }

    void run(Step step) {
        if (failed || diverged && !step.is(Step.READ_ALL) || parked.containsKey(step.client())) {
            return;
        }
        steps.add(step);
        trace.add(step.toString());
        try {
            switch (step.name()) {
                case Step.RESTART, Step.CONFIGURE_BROKERS -> shared(step);
                case Step.SLEEP -> {
                    Tasks.sleep(step.body().get("ms").asLong());
                    groups.inspectAll();
                }
                case Step.STABILIZE -> compare(step, groups.stabilize(step));
                case Step.READ_ALL -> readAll(step);
                default -> request(step);
            }
            collectParked();
        } catch (Violation violation) {
            report(violation.invariant, violation.getMessage(), !violation.invariant.startsWith("kafka"));
            failed = true;
        }
    }

    void close() {
        for (Side side : sides) {
            side.call("DeleteTopics", "node 1", "timeoutMs", Side.TIMEOUT_MS,
                "topics", side.state.topics.keySet().stream().map(name -> object("name", name)));
            side.disconnect();
        }
    }

    private void shared(Step step) {
        if (step.is(Step.RESTART) && !step.body().get("kill").asBoolean()) {
            // Otherwise the end of a share session would race with the shutdown.
            sides.forEach(Side::disconnect);
            Tasks.sleep(3 * PARK_MS);
        }
        List<JsonNode> responses = round.share(step);
        if (step.is(Step.RESTART)) {
            uncertainty.learnRestart();
            parked.clear();
            sides.forEach(Side::disconnect);
        }
        settleMetadata();
        compare(step, responses);
    }

    private void request(Step step) {
        uncertainty.learn(step);
        if (step.isReadOnly()) {
            read(step);
            return;
        }
        // No two writes get the same time from the broker's clock.
        Tasks.sleep(2);
        InFlight request = send(step);
        if (step.parks()) {
            if (Tasks.within(PARK_MS, () -> request.done() > 0)) {
                Tasks.within(LAG_MS, () -> request.done() == sides.size());
            }
            parked.put(step.client(), request);
            List<Step> probes = settle(step, object());
            collectParked();
            probes.forEach(this::probe);
            return;
        }
        List<JsonNode> responses = receive(request);
        List<Step> probes = settle(step, responses.get(0));
        List<JsonNode> normalized = normalize(step, responses);
        lastErrors = normalized.get(0).findValuesAsText("errorCode");
        compare(step, normalized);
        collectParked();
        probes.forEach(this::probe);
    }

    /** Repeats a request without effects until the responses agree, since Kafka publishes some state with a delay. */
    private void read(Step step) {
        compareEventually(step, LAG_MS, () -> normalize(step, receive(send(step))));
    }

    /** Compares the state that a step has changed, also after an unexplained difference in its response. */
    private void probe(Step step) {
        if (tolerated.stream().noneMatch(tolerance -> tolerance.diverges)) {
            int before = findings.size();
            trace.add("  then " + step.name());
            read(step);
            diverged |= findings.size() > before;
        }
    }

    private void readAll(Step step) {
        FinalRead read = new FinalRead(sides.get(1), step.body(), round.options());
        if (!diverged) {
            compareEventually(step, 2 * LAG_MS, () -> Tasks.map(sides, side -> LogSummary.of(side, uncertainty)));
        }
        read.check();
        new SegmentCheck(sides.get(1)).check();
    }

    /** Waits for the step's delayed effects. Returns the requests that show them. */
    private List<Step> settle(Step step, JsonNode kafkaResponse) {
        List<Step> probes = new ArrayList<>();
        if (step.is("AlterReplicaLogDirs")) {
            Tasks.each(settlers, settler -> settler.replicaMoves(step.to()));
        }
        if (step.name().matches("(Create|Alter|Incremental|Elect).*|DeleteTopics|DeleteAcls|Metadata|ShareGroupHeartbeat")
            || !kafkaResponse.path("status").isEmpty()) {
            settleMetadata();
            probes.add(Step.probe("Metadata", "node 1", object("topics", null)));
        }
        if (step.body().path("shareSessionEpoch").asInt() == -1 || step.body().has("shareSessionEpoch")
            && kafkaResponse.path("errorCode").asInt() == 0 && state().get(step.client() + ".sessionEpoch").asInt() == 0) {
            uncertainty.add(step.group(), Cause.REDELIVERY, true);
            // A consumer that closes its session also disconnects. Only then does Kafka drop the group's cached state.
            sides.forEach(side -> side.disconnect(step.client()));
            Tasks.sleep(PARK_MS);
        }
        String transaction = step.body().findPath("transactionalId").asText(step.body().path("v3AndBelowTransactionalId").asText());
        if (!transaction.isEmpty()) {
            Tasks.each(settlers, settler -> settler.transaction(transaction));
            probes.add(Settler.describeTransaction(transaction));
        }
        if (step.to().startsWith("group ~")) {
            probes.add(groups.inspect(step, kafkaResponse));
        }
        return probes;
    }

    private void settleMetadata() {
        Tasks.each(settlers, Settler::metadata);
        sides.forEach(this::learnSettings);
    }

    private void learnSettings(Side side) {
        Stream<JsonNode> resources = Stream.concat(
            side.state.topics.keySet().stream().map(topic -> object("resourceType", Settings.TOPIC.type, "resourceName", topic)),
            World.GROUPS.stream().map(group -> object("resourceType", Settings.GROUP.type, "resourceName", group)));
        for (JsonNode result : side.call("DescribeConfigs", "node 1", "resources", resources).path("results")) {
            ObjectNode values = object();
            result.get("configs").forEach(config -> values.set(config.get("name").asText(), config.get("value")));
            if (result.get("resourceType").asInt() == Settings.TOPIC.type) {
                uncertainty.learnTopic(result.get("resourceName").asText(), values);
            } else {
                uncertainty.learnGroup(result.get("resourceName").asText(), values);
            }
        }
    }

    private void collectParked() {
        if (!parked.isEmpty()) {
            Tasks.sleep(5);
        }
        if (current().is("Produce", "EndTxn")) {
            // A JVM that has just started completes a Fetch slowly. The next write must not overtake it.
            Tasks.within(PARK_MS, () -> parked.values().stream().allMatch(request -> !request.step.is("Fetch") || request.done() > 0));
        }
        // The current step's response comes first, since it may explain the others.
        for (InFlight request : parked.values().stream().sorted(Comparator.comparing(each -> each.step != current())).toList()) {
            if (request.done() > 0 && !diverged) {
                parked.remove(request.step.client());
                Tasks.within(LAG_MS, () -> request.done() == sides.size());
                request.sides.forEach(side -> side.complete(new Side.Exchange(object(), object(PARKED, true))));
                trace.add("  " + request.step.name() + " of " + request.step.client() + " returns");
                compare(request.step, normalize(request.step, receive(request)));
            }
        }
    }

    private InFlight send(Step step) {
        return new InFlight(step, sides.stream().map(side -> Tasks.start(side.prepare(step))).toList());
    }

    private List<JsonNode> receive(InFlight request) {
        List<JsonNode> responses = new ArrayList<>();
        for (Side side : sides) {
            Side.Exchange exchange = Tasks.join(request.sides.get(responses.size()));
            side.state.learn(request.step, exchange.request(), exchange.response());
            new LogObserver(side).observe(request.step, exchange.request(), exchange.response());
            uncertainty.add(request.step.group(), Cause.GROUP_FULL,
                exchange.response().path("errorCode").asInt() == Errors.GROUP_MAX_SIZE_REACHED.code());
            responses.add(exchange.response());
        }
        return responses;
    }

    private List<JsonNode> normalize(Step step, List<JsonNode> responses) {
        return IntStream.range(0, sides.size()).mapToObj(i -> sides.get(i).normalizer.normalize(step, responses.get(i))).toList();
    }

    private void compareEventually(Step step, int timeoutMs, Supplier<List<JsonNode>> observe) {
        List<JsonNode> latest = new ArrayList<>();
        Tasks.within(diverged ? 0 : timeoutMs, () -> {
            latest.clear();
            latest.addAll(observe.get());
            return Difference.between(step, latest.get(0), latest.get(1)).stream().allMatch(found -> Tolerance.of(found, this) != null);
        });
        compare(step, latest);
    }

    private void compare(Step step, List<JsonNode> responses) {
        List<Difference> differences = Difference.between(step, responses.get(0), responses.get(1));
        trace.add((differences.isEmpty() ? "    both  " : "    Kafka ") + responses.get(0));
        if (!differences.isEmpty()) {
            trace.add("    Ottla " + responses.get(1));
        }
        Difference unexplained = null;
        for (Difference difference : differences) {
            Tolerance tolerance = Tolerance.of(difference, this);
            if (tolerance == null) {
                unexplained = Objects.requireNonNullElse(unexplained, difference);
                continue;
            }
            tolerated.add(tolerance);
            if (tolerance.diverges) {
                // Its consequences may precede it in the response, but they do not explain another error code.
                unexplained = unexplained != null && unexplained.isErrorCode() && !difference.isErrorCode() ? unexplained : null;
                diverged = true;
                break;
            }
        }
        if (unexplained != null) {
            report(unexplained.signature(), unexplained.toString(), false);
            // If the outcome is the same, the probes of a group's state decide.
            diverged |= !step.isReadOnly() && (unexplained.isErrorCode() || !step.name().endsWith("GroupHeartbeat"));
        }
    }

    private void report(String signature, String detail, boolean isConclusive) {
        findings.add(new Finding(signature, detail, isConclusive, List.copyOf(steps), List.copyOf(trace)));
    }
}
