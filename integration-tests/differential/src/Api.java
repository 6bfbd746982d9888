package differential;

import static differential.Json.array;
import static differential.Json.object;
import static differential.Json.stream;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.Method;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.message.FetchResponseData;
import org.apache.kafka.common.message.ShareFetchResponseData;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.record.internal.BaseRecords;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.RequestUtils;

/** One API of the protocol. Kafka's message classes encode and decode it, and Kafka's specification supplies the defaults. */
final class Api {
    private static final Map<String, Api> ALL = new ConcurrentHashMap<>();

    final ApiKeys key;
    private final JsonNode specification;
    private final Method readRequest;
    private final Method writeResponse;

    private Api(String name) throws IOException, ReflectiveOperationException {
        try (InputStream file = ApiKeys.class.getResourceAsStream("/common/message/" + name + "Request.json")) {
            if (file == null) {
                throw new IllegalArgumentException("Kafka has no API named " + name);
            }
            specification = Json.parse(new String(file.readAllBytes(), StandardCharsets.UTF_8));
        }
        key = ApiKeys.forId(specification.get("apiKey").asInt());
        Class<?> request = key.messageType.newRequest().getClass();
        Class<?> response = key.messageType.newResponse().getClass();
        readRequest = Class.forName(request.getName() + "JsonConverter").getMethod("read", JsonNode.class, short.class);
        writeResponse = Class.forName(response.getName() + "JsonConverter").getMethod("write", response, short.class);
    }

    static Api named(String name) {
        return ALL.computeIfAbsent(name, unused -> Tasks.unchecked(() -> new Api(name)));
    }

    int latest() {
        return key.latestVersion(false);
    }

    /** Removes the fields that the version lacks. */
    JsonNode restrict(JsonNode request, int version) {
        return struct(specification.get("fields"), request, version, false);
    }

    /** Also adds the defaults of missing fields. */
    JsonNode complete(JsonNode request, int version) {
        return struct(specification.get("fields"), request, version, true);
    }

    ByteBuffer encode(RequestHeader header, JsonNode request) {
        short version = header.apiVersion();
        ApiMessage message = (ApiMessage) Tasks.unchecked(() -> readRequest.invoke(null, complete(request, version), version));
        return RequestUtils.serialize(header.data(), header.headerVersion(), message, version);
    }

    ObjectNode decode(ByteBuffer body, short version) {
        ApiMessage message = key.messageType.newResponse();
        message.read(new ByteBufferAccessor(body), version);
        if (body.hasRemaining()) {
            throw new IllegalStateException(body.remaining() + " bytes follow the response");
        }
        ObjectNode response = (ObjectNode) Tasks.unchecked(() -> writeResponse.invoke(null, message, version));
        // Kafka's converters omit the records.
        List<BaseRecords> records = new ArrayList<>();
        if (message instanceof FetchResponseData fetch) {
            fetch.responses().forEach(topic -> topic.partitions().forEach(partition -> records.add(partition.records())));
        } else if (message instanceof ShareFetchResponseData fetch) {
            fetch.responses().forEach(topic -> topic.partitions().forEach(partition -> records.add(partition.records())));
        }
        Iterator<BaseRecords> next = records.iterator();
        response.findParents("records").forEach(partition -> ((ObjectNode) partition).putPOJO("records", next.next()));
        return response;
    }

    /** The paths of the request's scalar fields in all stable versions, such as "topics.partitions.fetchOffset". */
    List<String> fieldPaths() {
        return paths(specification.get("fields")).toList();
    }

    private Stream<String> paths(JsonNode fields) {
        return stream(fields)
            .filter(field -> IntStream.rangeClosed(key.oldestVersion(), latest()).anyMatch(v -> covers(field.path("versions"), v)))
            .flatMap(field -> children(field).isEmpty() ? Stream.of(name(field))
                : paths(children(field)).map(path -> name(field) + "." + path));
    }

    private JsonNode struct(JsonNode fields, JsonNode given, int version, boolean withDefaults) {
        if (!given.isContainerNode()) {
            return given;
        } else if (given.isArray()) {
            return Json.of(stream(given).map(item -> struct(fields, item, version, withDefaults)));
        }
        ObjectNode result = object();
        int known = 0;
        for (JsonNode field : fields) {
            String name = name(field);
            JsonNode value = given.get(name);
            known += value == null ? 0 : 1;
            if (!covers(field.path("versions"), version)) {
                continue;
            }
            if (value != null && (!value.isNull() || covers(field.path("nullableVersions"), version))) {
                JsonNode children = children(field);
                result.set(name, children.isEmpty() ? value : struct(children, value, version, withDefaults));
            } else if (withDefaults && !field.has("tag")) {
                result.set(name, Json.of(defaultOf(field)));
            }
        }
        if (known < given.size()) {
            throw new IllegalArgumentException(key.name + " lacks a field of " + given);
        }
        return result;
    }

    private JsonNode children(JsonNode field) {
        for (JsonNode common : specification.path("commonStructs")) {
            if (field.get("type").asText().replace("[]", "").equals(common.get("name").asText())) {
                return common.get("fields");
            }
        }
        return field.path("fields");
    }

    private static Object defaultOf(JsonNode field) {
        String text = field.path("default").asText();
        return text.equals("null") ? null : switch (field.get("type").asText()) {
            case "string", "bytes", "records" -> text;
            case "bool" -> Boolean.valueOf(text);
            case "uuid" -> Uuid.ZERO_UUID.toString();
            case "float64" -> Double.valueOf(0);
            case "int8", "int16", "uint16", "int32", "int64" -> Long.decode(text.isEmpty() ? "0" : text);
            default -> array();
        };
    }

    private static String name(JsonNode field) {
        String name = field.get("name").asText();
        return Character.toLowerCase(name.charAt(0)) + name.substring(1);
    }

    private static boolean covers(JsonNode versions, int version) {
        String text = versions.asText();
        if (text.isEmpty()) {
            return false;
        }
        String[] bounds = text.replace("+", "-" + Short.MAX_VALUE).split("-");
        return Integer.parseInt(bounds[0]) <= version && version <= Integer.parseInt(bounds[bounds.length - 1]);
    }
}
