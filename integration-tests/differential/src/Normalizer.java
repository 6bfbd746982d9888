package differential;

import static differential.Json.object;
import static differential.Json.stream;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.NullNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.POJONode;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.record.internal.ControlRecordType;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.RecordBatch;

/** Replaces what a cluster chooses freely (ids, ports, clock readings, the order of items), so that responses become comparable. */
final class Normalizer {
    /** The fields that identify an item of an array. */
    private static final List<String> IDENTITY = List.of("name", "topic", "topicName", "topicId", "index", "partition", "partitionIndex",
        "partitionId", "groupId", "memberId", "transactionalId", "producerId", "nodeId", "brokerId", "resourceName", "resourceType",
        "subtopologyId", "key", "statusCode", "logDir", "userEndpoint", "entity", "entityType", "patternType", "principal", "operation",
        "permissionType", "host", "user", "mechanism", "feature");
    private static final Set<String> ORDERED = Set.of("replicaNodes", "replicas", "synonyms", "acquiredRecords", "recordErrors");
    private static final Pattern OTHER_HISTORY = Pattern.compile("^(__|" + Execution.PREFIX_PATTERN + ")");

    private final Nodes nodes;
    private final ClientState state;
    private final long startMs;
    private final Map<String, String> aliases = new HashMap<>();

    Normalizer(Nodes nodes, ClientState state, long startMs) {
        this.nodes = nodes;
        this.state = state;
        this.startMs = startMs;
    }

    JsonNode normalize(Step step, JsonNode response) {
        // A generated id is named after the client that owns it.
        if (response.path("producerId").asLong(-1) >= 0) {
            alias(response.get("producerId").asText(), step.client());
        }
        aliasMember(response, step.client());
        response.findParents("clientId").forEach(member -> aliasMember(member, member.get("clientId").asText()));
        response.findParents("abortedTransactions").forEach(Normalizer::trimAbortedTransactions);
        response.findValues("acquiredRecords").forEach(ranges -> mergeRanges((ArrayNode) ranges));
        return value("", response);
    }

    /** Adjacent ranges with one delivery count mean the same as one range. */
    private static void mergeRanges(ArrayNode ranges) {
        for (int i = ranges.size() - 1; i > 0; i--) {
            ObjectNode previous = (ObjectNode) ranges.get(i - 1);
            if (previous.get("lastOffset").asLong() + 1 == ranges.get(i).get("firstOffset").asLong()
                && previous.get("deliveryCount").equals(ranges.get(i).get("deliveryCount"))) {
                previous.set("lastOffset", ranges.remove(i).get("lastOffset"));
            }
        }
    }

    /** A broker may list aborted transactions that begin after the records which it returns. They have no effect, like a null list. */
    private static void trimAbortedTransactions(JsonNode partition) {
        long end = Batches.of(partition.get("records")).lastBatch().map(RecordBatch::nextOffset).orElse(0L);
        if (partition.get("abortedTransactions") instanceof ArrayNode aborted) {
            aborted.removeIf(transaction -> transaction.get("firstOffset").asLong() >= end);
        } else {
            ((ObjectNode) partition).putArray("abortedTransactions");
        }
    }

    private void aliasMember(JsonNode member, String client) {
        String id = member.path("memberId").asText("");
        if (id.length() >= Uuid.ZERO_UUID.toString().length() && !id.startsWith("~")) {
            alias(id, client);
        }
    }

    private void alias(String id, String client) {
        if (!aliases.containsKey(id)) {
            aliases.put(id, client + "#" + aliases.values().stream().filter(alias -> alias.startsWith(client + "#")).count());
        }
    }

    private JsonNode value(String field, JsonNode node) {
        if (node.isObject()) {
            ObjectNode result = object();
            node.properties().forEach(entry -> result.set(entry.getKey(), value(entry.getKey(), entry.getValue())));
            return result;
        } else if (node.isArray()) {
            return items(field, stream(node).filter(item -> !isForeign(item)).map(item -> value(field, item)).toList());
        } else if (node instanceof POJONode records) {
            return records.getPojo() == null ? NullNode.instance : batches(Batches.of(node));
        } else if (node.isBinary()) {
            return state.payloads.describe(field, node);
        } else if (node.isNull()) {
            return node;
        }
        return Json.of(switch (field) {
            case "errorCode", "partitionErrorCode", "acknowledgeErrorCode" -> Errors.forCode(node.shortValue()).name();
            case "topicId" -> topicId(node.asText());
            case "producerId", "memberId", "leader" -> aliases.getOrDefault(node.asText(), node.asText());
            case "sessionId", "totalBytes", "usableBytes" -> node.asLong() == 0 || node.asLong() == -1 ? node : "set";
            case "port" -> nodes.ids().stream().filter(id -> nodes.port(id) == node.asInt()).findAny().orElse(node.asInt());
            case "logDir" -> Path.of(node.asText()).getFileName().toString();
            case "timestamp", "logAppendTimeMs", "lastTimestamp", "transactionStartTimeMs" -> time(node.asLong());
            default -> node;
        });
    }

    private String topicId(String id) {
        return state.topicName(id).equals(id) && !id.startsWith("AAAAAAAA") ? "unused" : state.topicName(id);
    }

    private static boolean isForeign(JsonNode item) {
        JsonNode name = Json.first(item, "name", "topic", "groupId", "transactionalId", "resourceName");
        return OTHER_HISTORY.matcher(name.asText(item.path("entity").findValuesAsText("entityName").stream()
            .filter(OTHER_HISTORY.asPredicate()).findAny().orElse(""))).find();
    }

    /** An array of objects becomes an object with keys in brackets, so that a missing item does not shift the others. */
    private static JsonNode items(String field, List<JsonNode> items) {
        Stream<JsonNode> ordered = ORDERED.contains(field) ? items.stream()
            : items.stream().sorted(Comparator.comparing(JsonNode::toString));
        if (!items.isEmpty() && !items.get(0).isObject()) {
            return Json.of(ordered);
        }
        ObjectNode result = object();
        ordered.forEach(item -> {
            String key = "[" + (ORDERED.contains(field) ? result.size() : IDENTITY.stream().filter(item::has)
                .map(name -> item.get(name).toString().replace("\"", "")).distinct().collect(Collectors.joining(" "))) + "]";
            // A response may list a topic once for each run of its partitions.
            if (result.path(key).path("partitions") instanceof ObjectNode earlier && item.get("partitions") instanceof ObjectNode later) {
                earlier.setAll(later);
                return;
            }
            while (result.has(key)) {
                key += "'";
            }
            result.set(key, item);
        });
        return result;
    }

    /** Clients discard a partial batch at the end, so it is omitted. The ledger checks the records themselves. */
    private JsonNode batches(MemoryRecords records) {
        ObjectNode result = object();
        for (RecordBatch batch : records.batches()) {
            ObjectNode fields = object("last", batch.lastOffset(), "count", batch.countOrNull(), "bytes", batch.sizeInBytes(),
                "codec", batch.compressionType().name, "leaderEpoch", batch.partitionLeaderEpoch(),
                batch.timestampType().name, time(batch.maxTimestamp()));
            if (batch.hasProducerId()) {
                fields.setAll(object("producerId", value("producerId", Json.of(batch.producerId())), "epoch", batch.producerEpoch(),
                    "sequence", batch.baseSequence(), "transactional", batch.isTransactional()));
            }
            if (batch.isControlBatch()) {
                batch.forEach(record -> fields.put("marker", ControlRecordType.parse(record.key()).name()));
            }
            result.set("[" + batch.baseOffset() + "]", fields);
        }
        return result;
    }

    private String time(long ms) {
        if (ms >= startMs && ms <= System.currentTimeMillis()) {
            return "now";
        }
        return ms > startMs / 2 && ms < startMs * 2 ? String.format("start%+d", ms - startMs) : Long.toString(ms);
    }
}
