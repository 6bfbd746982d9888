package differential;

import static differential.Json.array;
import static differential.Json.object;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.function.Consumer;
import java.util.stream.Stream;

/** Members of the groups whose assignments the broker computes. The types are "Consumer", "Share" and "Streams". */
final class MemberSteps {
    private static final List<String> TASKS = List.of("activeTasks", "standbyTasks", "warmupTasks");

    private final World world;
    private final Draw draw;
    private final int size;
    private final List<Boolean> isStatic;
    private final String assignor;
    private final boolean usesRegex;
    private final boolean hasEndpoints;
    private final Map<String, JsonNode> topologies = new HashMap<>();

    MemberSteps(World world) {
        this.world = world;
        draw = world.draw;
        size = draw.between(1, 3);
        isStatic = draw.list(size, size, () -> draw.percent(35));
        assignor = draw.of(null, "range", "range", "uniform");
        hasEndpoints = draw.percent(35);
        usesRegex = draw.percent(10);
    }

    /** A heartbeat that confirms the assignment which the member received last. */
    static ObjectNode heartbeat(String type, String group, String client) {
        ObjectNode body = object("groupId", group, "memberId", "$" + client + ".memberId", "memberEpoch", "$" + client + ".memberEpoch");
        if (type.equals("Consumer")) {
            body.put("topicPartitions", "$" + client + ".owned");
        } else if (type.equals("Streams")) {
            TASKS.forEach(field -> body.put(field, "$" + client + "." + field));
            body.put("endpointInformationEpoch", "$" + client + ".endpointInformationEpoch");
        }
        return body;
    }

    void step(String type) {
        // A group keeps its topology, so only new applications bring new ones.
        String group = type.equals("Streams") && draw.percent(12) ? "~app" + topologies.size() : world.group();
        int number = draw.below(size);
        String client = world.member(group, type, number);
        boolean joins = world.state.get(client + ".joined").asBoolean() ? draw.percent(4) : !world.odd();
        ObjectNode body = heartbeat(type, group, client).put("memberEpoch", world.near(client + ".memberEpoch"));
        String instance = type.equals("Share") ? null : world.usually(isStatic.get(number) ? "i" + number : null, null, "i0", "");
        if (instance != null) {
            body.put("instanceId", instance);
        }
        if (joins) {
            body.put("memberEpoch", 0).put("memberId", world.usually("~" + client + (instance == null ? "" : draw.below(20)), ""));
            Stream.concat(TASKS.stream(), Stream.of("topicPartitions")).filter(body::has).forEach(body::putArray);
        } else if (draw.percent(12)) {
            body.put("memberEpoch", world.usually(instance == null ? -1 : draw.of(-1, -2, -2), -2, -3));
        } else if (draw.percent(25)) {
            body.remove(TASKS).remove("topicPartitions");
        }
        if (joins || draw.percent(15)) {
            body.setAll(details(type, group, number, joins));
        }
        if (world.odd()) {
            body.remove(draw.among(body.properties().stream().map(Map.Entry::getKey)
                .filter(field -> !field.equals("processId")).toList()));
        }
        String api = type + "GroupHeartbeat";
        Runnable send = () -> world.send(api, world.version(api), client, "group " + group, body);
        if (!joins && draw.percent(1)) {
            expire(type, group, send);
        } else {
            send.run();
        }
    }

    void stabilize() {
        world.execution.run(Step.action(Step.STABILIZE, object("groupId", "~g")));
    }

    /** The session timeout is short for one heartbeat, so that only its sender expires. */
    private void expire(String type, String group, Runnable heartbeat) {
        String prefix = type.toLowerCase(Locale.ROOT);
        Consumer<Integer> setTimeout = ms -> world.configureGroup(group,
            Map.of(prefix + ".session.timeout.ms", ms.toString(), prefix + ".heartbeat.interval.ms", "50"));
        setTimeout.accept(World.EXPIRING_MS);
        heartbeat.run();
        world.awaitExpiry();
        setTimeout.accept(World.LONG_MS);
    }

    /** The fields that a member sends when it joins, or when they change. */
    private ObjectNode details(String type, String group, int number, boolean joins) {
        ObjectNode fields = object("rackId", world.usually(draw.of(null, null, "r1", "r2"), ""));
        if (!type.equals("Share")) {
            fields.put("rebalanceTimeoutMs", world.usually(World.LONG_MS, 900_000));
        }
        if (type.equals("Consumer")) {
            fields.put("serverAssignor", world.usually(assignor, "x", ""));
            fields.put("subscribedTopicRegex", usesRegex ? draw.of("~.*", "~[ab]", "~", "") : world.usually(null, "", "("));
        }
        if (!type.equals("Streams")) {
            return fields.set("subscribedTopicNames", Json.of(world.topics()));
        }
        if (joins || world.odd()) {
            JsonNode topology = topologies.computeIfAbsent(group, key -> new Topologies(world, group).draw());
            fields.set("topology", world.odd() ? new Topologies(world, group).draw() : topology);
        }
        for (String field : draw.percent(20) ? List.of("taskOffsets", "taskEndOffsets") : List.<String>of()) {
            fields.set(field, array(object("subtopologyId", draw.of("0", "1"), "partition", draw.below(2), "offset", draw.below(100))));
        }
        return fields.setAll(object("processId", "p" + draw.of(number, number, 0), "shutdownApplication", world.odd(),
            "userEndpoint", !hasEndpoints || draw.percent(25) ? null : object("host", "host" + number, "port", draw.of(80, 65_535)),
            "clientTags", draw.list(0, 1, () -> object("key", draw.of("zone", "disk"), "value", draw.of("x", "y")))));
    }
}
