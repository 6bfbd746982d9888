package differential;

import static differential.Json.array;
import static differential.Json.object;
import static differential.Json.stream;

import com.fasterxml.jackson.databind.JsonNode;
import differential.Uncertainty.Cause;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Predicate;
import java.util.stream.IntStream;
import org.apache.kafka.common.protocol.Errors;

/** Describes a history's groups on both sides, and checks the assignments that the brokers compute. */
final class Groups {
    private static final List<String> TYPES = List.of("Consumer", "Share", "Streams");
    /** Kafka resolves regular expressions at most every 10 s. */
    private static final int STABILIZE_MS = 14_000;

    private final List<Side> sides;
    private final Uncertainty uncertainty;
    /** Kafka's latest description of each group. */
    private final Map<String, JsonNode> descriptions = new HashMap<>();

    Groups(List<Side> sides, Uncertainty uncertainty) {
        this.sides = sides;
        this.uncertainty = uncertainty;
    }

    /** Checks a group after a step that may have changed it. Returns the request that describes a group of its current type. */
    Step inspect(Step step, JsonNode kafkaResponse) {
        String group = step.group();
        JsonNode before = descriptions.getOrDefault(group, object());
        String state = before.path("groupState").asText("Dead");
        boolean wasClassic = !before.has("groupEpoch");
        List<String> errors = kafkaResponse.findValuesAsText("errorCode");
        uncertainty.add(group, Cause.UNSTORED_GROUP,
            state.equals("Dead") && !errors.contains("0") && errors.contains(Short.toString(Errors.OFFSET_METADATA_TOO_LARGE.code()))
                || state.equals("Empty") && !wasClassic && step.is("JoinGroup")
                    && !sides.get(0).state.resolve(step.body().path("memberId")).asText().isEmpty());
        uncertainty.add(group, Cause.FIRST_TASK_OFFSETS,
            !before.has("topology") && (step.body().has("taskOffsets") || step.body().has("taskEndOffsets")));
        uncertainty.add(group, Cause.RETURNED_MEMBER, stream(before.path("members")).anyMatch(member ->
            member.path("memberEpoch").asInt() == -2 && member.path("memberId").equals(step.body().path("memberId"))));
        uncertainty.add(group, Cause.SHARED_PROCESS, returnsInSharedProcess(step.body(), before));
        uncertainty.add(group, Cause.MERGED_MEMBERS, step.is("ConsumerGroupHeartbeat") && takesOtherInstance(step.body(), before));
        uncertainty.add(group, Cause.REJECTED_INSTANCE, step.is("StreamsGroupHeartbeat")
            && Errors.forCode(kafkaResponse.path("errorCode").shortValue()).name().endsWith("INSTANCE_ID"));
        uncertainty.add(group, Cause.UPGRADE, wasClassic && !before.path("members").isEmpty() && step.is("ConsumerGroupHeartbeat"));
        uncertainty.add(group, Cause.STATIC_UPGRADE, before.findValues("groupInstanceId").contains(step.body().path("instanceId"))
            || wasClassic && !before.path("members").isEmpty() && step.body().path("subscribedTopicNames").equals(array()));
        if (step.body().path("shutdownApplication").asBoolean() && errors.contains("0")) {
            uncertainty.remove(group, Cause.ALL_LEFT);
        }
        for (String type : TYPES) {
            Step describe = describe(type, group);
            JsonNode kafka = sides.get(0).call(describe).at("/groups/0");
            if (kafka.path("errorCode").asInt(-1) == 0) {
                JsonNode ottla = sides.get(1).call(describe).at("/groups/0");
                boolean differ = !targets(sides.get(0), describe, kafka).equals(targets(sides.get(1), describe, ottla));
                uncertainty.add(group, Cause.ASSIGNMENT, differ && (hasChoice(kafka) || hasChoice(ottla)));
                remember(group, kafka);
                return describe;
            }
        }
        Step describe = Step.probe("DescribeGroups", "group " + group, object("groups", array(group)));
        List<JsonNode> responses = sides.stream().map(side -> side.call(describe)).toList();
        // This names the members whose JoinGroup has not returned yet.
        IntStream.range(0, sides.size()).forEach(i -> sides.get(i).normalizer.normalize(describe, responses.get(i)));
        JsonNode now = responses.get(0).at("/groups/0");
        int size = now.path("members").size();
        uncertainty.add(group, Cause.ELECTION, size > 1 && (!wasClassic || size < before.path("members").size()));
        uncertainty.add(group, Cause.DOWNGRADE, !wasClassic && !state.equals("Empty") && (!state.equals("Stable") || step.is("JoinGroup")));
        uncertainty.add(group, Cause.PENDING_DOWNGRADE, !wasClassic && !state.equals("Empty")
            && now.path("groupState").asText().equals("PreparingRebalance"));
        remember(group, now);
        return describe;
    }

    /** Members may have expired. */
    void inspectAll() {
        List.copyOf(descriptions.keySet()).forEach(group -> inspect(Step.action(Step.SLEEP, object("groupId", group)), object()));
    }

    /** Whether the request comes from a known member, and has the instance id of another one. */
    private static boolean takesOtherInstance(JsonNode request, JsonNode group) {
        Predicate<JsonNode> isSender = member -> member.path("memberId").equals(request.path("memberId"));
        return request.hasNonNull("instanceId") && stream(group.path("members")).anyMatch(isSender)
            && stream(group.path("members")).filter(isSender.negate())
                .anyMatch(other -> other.path("instanceId").equals(request.path("instanceId")));
    }

    /** Whether the request rejoins a streams group that has standby tasks, in a process that another member uses. */
    private static boolean returnsInSharedProcess(JsonNode request, JsonNode group) {
        Predicate<JsonNode> isSender = member -> member.path("memberId").equals(request.path("memberId"))
            || member.hasNonNull("instanceId") && member.get("instanceId").equals(request.path("instanceId"));
        return request.has("topology") && group.findValues("standbyTasks").stream().anyMatch(tasks -> !tasks.isEmpty())
            && stream(group.path("members")).anyMatch(isSender)
            && stream(group.path("members")).filter(isSender.negate())
                .anyMatch(other -> other.path("processId").equals(request.path("processId")));
    }

    private void remember(String group, JsonNode now) {
        JsonNode before = Objects.requireNonNullElse(descriptions.put(group, now), object());
        uncertainty.add(group, Cause.TIE, now.path("members").size() > 1);
        uncertainty.add(group, Cause.ALL_LEFT, !now.path("members").isEmpty()
            && stream(now.get("members")).allMatch(member -> member.path("memberEpoch").asInt() == -2));
        uncertainty.add(group, Cause.DEPARTED_ENDPOINT, stream(before.path("members"))
            .anyMatch(member -> member.hasNonNull("userEndpoint") && !now.findValues("memberId").contains(member.get("memberId"))));
    }

    /** Sends heartbeats for all members until both sides agree. Returns what each side has reached, whichever member got what. */
    List<JsonNode> stabilize(Step step) {
        String group = step.group();
        String type = inspect(step, object()).name().replace("GroupDescribe", "");
        List<JsonNode> reached = new ArrayList<>(List.of(object(), object()));
        if (TYPES.contains(type)) {
            // A revocation takes three heartbeats: to learn of it, to confirm it, and for the new owner.
            AtomicInteger rounds = new AtomicInteger();
            Tasks.within(STABILIZE_MS, () -> {
                Collections.copy(reached, Tasks.map(sides, side -> heartbeats(side, type, group)));
                inspect(step, object());
                return reached.stream().anyMatch(side -> !side.path("errorCode").asText().equals("NONE"))
                    || rounds.incrementAndGet() > 3 && reached.get(0).equals(reached.get(1));
            });
        }
        return reached;
    }

    private JsonNode heartbeats(Side side, String type, String group) {
        boolean allRespond = true;
        List<JsonNode> members = stream(side.call(describe(type, group)).at("/groups/0/members"))
            .sorted(Comparator.comparing(member -> member.get("clientId").asText())).toList();
        for (JsonNode member : members) {
            String client = member.get("clientId").asText();
            if (member.get("memberEpoch").asInt() < 0 || member.path("memberType").asInt(1) == 0
                || !side.state.get(client + ".memberId").equals(member.get("memberId"))) {
                allRespond = false;
                continue;
            }
            String api = type + "GroupHeartbeat";
            Step step = new Step(api, Api.named(api).latest(), client, "group " + group, MemberSteps.heartbeat(type, group, client));
            JsonNode response = side.call(step);
            side.state.learn(step, step.body(), response);
            if (response.path("errorCode").asInt(-1) != 0) {
                return side.normalizer.normalize(step, response);
            }
        }
        if (!allRespond || members.isEmpty()) {
            return object("errorCode", "NONE");
        }
        return summarize(side, type, side.call(describe(type, group)).at("/groups/0"));
    }

    /** What all valid assignments have in common. */
    private static JsonNode summarize(Side side, String type, JsonNode group) {
        Set<String> assigned = new TreeSet<>();
        Set<String> unsubscribed = new TreeSet<>();
        Set<String> uninformed = new TreeSet<>();
        Set<String> subscriptions = new HashSet<>();
        List<Integer> sizes = new ArrayList<>();
        for (JsonNode member : group.path("members")) {
            List<String> owned = owned(side, member.get("assignment"));
            assigned.addAll(owned);
            sizes.add(owned.size());
            List<String> topics = stream(member.path("subscribedTopicNames")).map(JsonNode::asText).sorted().toList();
            String regex = member.path("subscribedTopicRegex").asText("");
            subscriptions.add(topics + regex);
            if (!type.equals("Streams") && regex.isEmpty()) {
                owned.stream().filter(partition -> !topics.contains(partition.split("/")[0])).forEach(unsubscribed::add);
            }
            String client = member.get("clientId").asText();
            JsonNode received = side.state.get(client + (type.equals("Streams") ? ".activeTasks" : ".owned"));
            if (!Set.copyOf(owned(side, object("topicPartitions", received))).equals(Set.copyOf(owned))) {
                uninformed.add(client);
            }
        }
        boolean isEven = type.equals("Consumer") && subscriptions.size() == 1;
        return object("errorCode", "NONE", "state", group.path("groupState"), "assigned", assigned, "unsubscribed", unsubscribed,
            "uninformed", uninformed, "sizes", isEven ? sizes.stream().sorted() : null);
    }

    /** Each member's target assignment. Also checks that no partition or active task has two owners. */
    private static Map<String, JsonNode> targets(Side side, Step describe, JsonNode group) {
        for (String field : describe.is("ShareGroupDescribe") ? List.<String>of() : List.of("assignment", "targetAssignment")) {
            List<String> owned = stream(group.path("members")).flatMap(member -> owned(side, member.get(field)).stream()).toList();
            if (new HashSet<>(owned).size() < owned.size()) {
                throw new Violation(side.nodes.kind, "a partition has one owner", group);
            }
        }
        Map<String, JsonNode> targets = new HashMap<>();
        side.normalizer.normalize(describe, group).path("members").properties()
            .forEach(member -> targets.put(member.getKey(), Json.first(member.getValue(), "targetAssignment", "assignment")));
        return targets;
    }

    /** The range assignor has no choice, unless it sorts by member ids that the broker drew. */
    private static boolean hasChoice(JsonNode group) {
        return group.path("members").size() > 1 && (!group.path("assignorName").asText().equals("range") || stream(group.get("members"))
            .anyMatch(member -> !member.hasNonNull("instanceId") && !member.get("memberId").asText().startsWith("~")));
    }

    private static List<String> owned(Side side, JsonNode assignment) {
        return stream(Json.first(assignment, "topicPartitions", "activeTasks")).flatMap(topic -> stream(topic.get("partitions"))
            .map(index -> topic.path("subtopologyId").asText(side.state.topicName(topic)) + "/" + index)).toList();
    }

    private static Step describe(String type, String group) {
        return Step.probe(type + "GroupDescribe", "group " + group, object("groupIds", array(group)));
    }
}
