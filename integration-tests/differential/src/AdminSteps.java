package differential;

import static differential.Json.array;
import static differential.Json.object;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.List;
import java.util.function.Supplier;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;

/** Admin requests for groups, transactions and the cluster. */
final class AdminSteps {
    private final World world;
    private final Draw draw;

    AdminSteps(World world) {
        this.world = world;
        draw = world.draw;
    }

    void inspectGroups() {
        String group = world.group();
        String to = "group " + group;
        JsonNode ids = world.nodes == 1 && world.odd() ? array(group, "") : array(group);
        switch (draw.below(7)) {
            case 0 -> world.admin("DescribeGroups", to, "groups", ids, "includeAuthorizedOperations", draw.flip());
            case 1 -> world.admin(draw.of("ConsumerGroupDescribe", "ShareGroupDescribe"), to, "groupIds", ids,
                "includeAuthorizedOperations", draw.flip());
            case 2 -> world.admin("StreamsGroupDescribe", to, "groupIds", ids, "includeAuthorizedOperations", draw.flip(),
                "includeTopologyDescription", draw.flip());
            case 3 -> world.admin("DeleteGroups", to, "groupsNames", ids);
            case 4 -> world.send("LeaveGroup", draw.between(3, 5), "admin", to, object("groupId", group,
                "members", draw.list(0, 2, () -> object("groupInstanceId", "i" + draw.below(3)))));
            default -> world.admin("ListGroups", to,
                "statesFilter", draw.list(0, 2,
                    () -> draw.of("Stable", "empty", " EMPTY ", "PreparingRebalance", "NotReady", "not_ready", "x")),
                "typesFilter", draw.list(0, 2, () -> draw.of("classic", "Consumer", "SHARE", "streams", "x")));
        }
    }

    void inspectTransactions() {
        String id = "~t" + draw.below(3);
        List<TopicPartition> partitions = world.partitions(3);
        switch (draw.below(4)) {
            case 0 -> world.admin("DescribeTransactions", "transaction " + id, "transactionalIds", array(world.usually(id, "")));
            case 1 -> world.admin("ListTransactions", "transaction " + id, "durationFilter", draw.of(-1, -1, World.LONG_MS),
                "stateFilters", draw.list(0, 2, () -> draw.of("Ongoing", "Empty", "CompleteCommit", "CompleteAbort", "ongoing", "Dead")),
                "producerIdFilters", draw.list(0, 1, () -> "$t" + draw.below(2) + ".producerId"),
                "transactionalIdPattern", draw.of(null, null, "", "~t0", ".*t[01]", "t0", "("));
            default -> world.admin("DescribeProducers", world.leader(partitions),
                "topics", World.byTopic(partitions, "name partitionIndexes"));
        }
    }

    void cluster() {
        String to = world.anyNode();
        switch (draw.below(12)) {
            case 0 -> world.admin("DescribeCluster", to, "includeClusterAuthorizedOperations", draw.flip(),
                "endpointType", world.usually(1, 0, 2), "includeFencedBrokers", draw.flip());
            case 1 -> world.admin("FindCoordinator", to, "keyType", world.usually(draw.below(3), 3), "key", draw.of("~g", ""),
                "coordinatorKeys", draw.list(0, 3, () -> draw.of("~g", "", draw.of("~g:", "~g:a:") + Uuid.ONE_UUID + ":0")));
            case 2 -> world.admin("ListConfigResources", to,
                "resourceTypes", draw.list(0, 2, () -> world.usually(draw.of(2, 4, 8, 16, 32), 0, 3)));
            case 3, 4 -> logDirectories();
            case 5, 6 -> quotas();
            case 7, 8 -> credentials();
            case 9 -> world.send("UpdateFeatures", draw.between(1, 2), "admin", to, object("validateOnly", true,
                "featureUpdates", draw.list(1, 1, () -> object("maxVersionLevel", draw.of(-1, 0, 1, 2, 20, 99),
                    "upgradeType", draw.between(0, 4),
                    "feature", draw.of("group", "share", "streams", "transaction", "metadata", "kraft", "x") + ".version"))));
            default -> acls();
        }
    }

    /** A partition's first directory depends on other histories, so it is described only after a move. */
    private void logDirectories() {
        int node = draw.between(1, world.nodes);
        List<TopicPartition> partitions = world.partitions(2);
        String path = world.usually("$node" + node + "/" + draw.below(world.setup.get("disks").asInt()) + ".path", "/missing", "");
        world.enlargeSegments(partitions);
        world.admin("AlterReplicaLogDirs", "node " + node,
            "dirs", array(object("path", path, "topics", World.byTopic(partitions, "name partitions"))));
        if (path.startsWith("$")) {
            world.admin("DescribeLogDirs", "node " + node, "topics", World.byTopic(partitions, "topic partitions"));
        }
    }

    /** The entities match no client, so nothing is throttled. */
    private void quotas() {
        List<String> types = draw.distinct(1, 2, () -> world.usually(draw.of("user", "client-id"), "x", ""));
        world.admin("AlterClientQuotas", world.anyNode(), "validateOnly", world.odd(), "entries", array(object(
            "entity", types.stream().map(type -> object("entityType", type, "entityName", draw.of("~u", "~v w"))),
            "ops", draw.list(0, 2, () -> object("remove", draw.percent(20), "value", world.usually(1000.0, 0.0, -1.0, 0.5, 1e19),
                "key", world.usually(draw.of("producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate"),
                    "connection_creation_rate", "x"))))));
        world.admin("DescribeClientQuotas", world.anyNode(), "strict", draw.flip(), "components", draw.list(0, 2, () -> {
            int match = world.usually(draw.below(3), 3);
            return object("entityType", world.usually(draw.of("user", "client-id"), "ip", "x", ""), "matchType", match,
                "match", match == 0 ^ world.odd() ? "~u" : null);
        }));
    }

    private void credentials() {
        Supplier<ObjectNode> credential = () -> object("name", world.usually(draw.of("~u", "~v"), ""),
            "mechanism", world.usually(draw.between(1, 2), 0, 3));
        boolean deletes = draw.percent(35);
        world.admin("AlterUserScramCredentials", world.anyNode(), deletes ? "deletions" : "upsertions", array(deletes ? credential.get()
            : credential.get().put("iterations", world.usually(draw.of(4096, 16_384), 4095, 16_385)).put("salt", draw.bytes(8))
                .put("saltedPassword", draw.bytes(32))));
        world.admin("DescribeUserScramCredentials", world.anyNode(), "users", draw.list(1, 2, () -> object("name", draw.of("~u", "~v"))));
    }

    /** Every client is a super user, so these ACLs deny nothing. */
    private void acls() {
        world.admin("CreateAcls", world.anyNode(), "creations", draw.list(1, 3, () -> object("resourceType", world.usually(2, 3, 4, 5, 7),
            "resourceName", world.usually(draw.of("~a", "~ab"), ""), "resourcePatternType", draw.of(3, 4),
            "principal", world.usually(draw.of("User:u", "User:*"), "u", ""), "host", draw.of("*", "127.0.0.2"),
            "operation", draw.between(2, 5), "permissionType", draw.of(2, 3))));
        JsonNode filter = object("resourceTypeFilter", draw.between(1, 3), "resourceNameFilter", draw.of("~a", "~ab", "~abc"),
            "patternTypeFilter", draw.between(1, 4), "principalFilter", draw.of(null, null, "User:u"),
            "hostFilter", draw.of(null, null, "*"), "operation", draw.of(1, 1, 2, 3), "permissionType", draw.of(1, 1, 3));
        if (draw.percent(30)) {
            world.admin("DeleteAcls", world.anyNode(), "filters", array(filter));
        } else {
            world.send("DescribeAcls", world.version("DescribeAcls"), "admin", world.anyNode(), filter);
        }
    }
}
