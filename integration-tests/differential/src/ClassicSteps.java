package differential;

import static differential.Json.array;
import static differential.Json.object;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.IntStream;
import org.apache.kafka.common.TopicPartition;

/** Members of the classic group protocol: eager or cooperative, dynamic or static. */
final class ClassicSteps {
    private final World world;
    private final Draw draw;
    private final int size;
    private final String protocolType;
    private final boolean isCooperative;
    private final int payloadVersion;
    private final List<Boolean> isStatic;
    private final Map<String, List<String>> subscriptions = new HashMap<>();
    private int expiries;

    ClassicSteps(World world) {
        this.world = world;
        draw = world.draw;
        size = draw.between(1, 3);
        protocolType = draw.percent(90) ? "consumer" : "connect";
        isCooperative = draw.flip();
        payloadVersion = draw.of(0, 1, 2, 3, 3, 3);
        isStatic = draw.list(size, size, () -> draw.percent(40));
    }

    void step() {
        String group = world.group();
        int number = draw.below(size);
        String client = world.member(group, "classic", number);
        String instance = world.usually(isStatic.get(number) ? "i" + number : null, null, "i0");
        ObjectNode body = object("groupId", group, "memberId", world.usually("$" + client + ".memberId", "", "x"),
            "groupInstanceId", instance);
        String next = draw.percent(25) ? draw.of("join", "join", "sync", "heartbeat", "leave") : world.state.get(client + ".next").asText();
        String api = switch (next) {
            case "sync" -> {
                body.setAll(sync(group, client));
                yield "SyncGroup";
            }
            case "heartbeat" -> {
                body.put("generationId", world.near(client + ".memberEpoch"));
                yield "Heartbeat";
            }
            case "leave" -> {
                body.set("members", array(object("memberId", body.get("memberId"), "groupInstanceId", body.remove("groupInstanceId"),
                    "reason", draw.of(null, "closing"))));
                yield "LeaveGroup";
            }
            default -> {
                body.setAll(join(client));
                if (instance != null && draw.percent(30)) {
                    body.put("memberId", "");
                }
                yield "JoinGroup";
            }
        };
        int oldest = instance == null ? 0 : api.equals("JoinGroup") ? 5 : 3;
        world.send(api, Math.max(oldest, world.version(api)), client, "group " + group, body);
    }

    /** In a group of their own, members join with a short session or rebalance timeout, and then fall silent. */
    void expire() {
        String group = "~e" + expiries++;
        String timeout = draw.of("sessionTimeoutMs", "rebalanceTimeoutMs");
        for (int number = draw.below(2); number >= 0; number--) {
            String client = group.substring(1) + "-classic" + number;
            world.send("JoinGroup", draw.of(3, 9), client, "group " + group, join(client).put("groupId", group)
                .put("groupInstanceId", draw.flip() ? "i" + number : null).put(timeout, World.EXPIRING_MS));
        }
        // One timeout may end the rebalance, and a second one the wait for SyncGroup.
        world.awaitExpiry();
        world.awaitExpiry();
        world.admin("DescribeGroups", "group " + group, "groups", array(group));
    }

    private ObjectNode join(String client) {
        if (!subscriptions.containsKey(client) || draw.percent(15)) {
            subscriptions.put(client, world.topics());
        }
        JsonNode subscription = object("encode", "subscription", "version", payloadVersion, "topics", subscriptions.get(client),
            "declaredVersion", world.usually(payloadVersion, 3),
            "partitions", isCooperative ? "$" + client + ".owned" : array(), "rack", world.usually(null, "r1"),
            "generation", isCooperative ? "$" + client + ".memberEpoch" : -1, "userData", world.usually(null, "", "data"));
        List<String> protocols = world.usually(draw.percent(80) ? List.of("range") : List.of("sticky", "range"), List.of(), List.of("x"));
        return object("sessionTimeoutMs", world.usually(World.LONG_MS, 99, 1_800_000, 1_800_001), "reason", draw.of(null, "starting"),
            "rebalanceTimeoutMs", world.usually(World.LONG_MS, 900_000), "protocolType", world.usually(protocolType, "", "other"),
            "protocols", protocols.stream().map(name -> object("name", name, "metadata", world.usually(subscription, subscription, ""))));
    }

    /** Every member sends assignments, of which only the leader's count. */
    private ObjectNode sync(String group, String client) {
        Map<String, List<String>> assigned = new TreeMap<>();
        IntStream.range(0, size).filter(number -> !world.odd())
            .forEach(number -> assigned.put(world.member(group, "classic", number), new ArrayList<>()));
        for (TopicPartition partition : world.state.partitions()) {
            draw.shuffled(assigned.keySet()).stream()
                .filter(member -> subscriptions.getOrDefault(member, List.of()).contains(partition.topic()))
                .findFirst().ifPresent(member -> assigned.get(member).add(ClientState.key(partition)));
        }
        return object("generationId", world.near(client + ".memberEpoch"), "protocolType", world.usually(protocolType, null, "other"),
            "protocolName", world.usually(world.state.get(client + ".protocolName").asText(), null, "other"),
            "assignments", assigned.entrySet().stream().map(member -> object("memberId", "$" + member.getKey() + ".memberId",
                "assignment", object("encode", "assignment", "version", payloadVersion, "partitions", member.getValue(),
                    "userData", world.usually(null, "", "data")))));
    }
}
