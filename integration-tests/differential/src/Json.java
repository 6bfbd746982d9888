package differential;

import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.MissingNode;
import com.fasterxml.jackson.databind.node.NullNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.TextNode;
import java.util.Collection;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;

/** Builds and reads the JSON trees that represent requests, responses and histories. */
final class Json {
    private static final ObjectMapper MAPPER = new ObjectMapper().enable(JsonParser.Feature.ALLOW_COMMENTS);

    private Json() {
    }

    /** An object of alternating names and values. */
    static ObjectNode object(Object... fields) {
        ObjectNode result = MAPPER.createObjectNode();
        for (int i = 0; i < fields.length; i += 2) {
            result.set((String) fields[i], of(fields[i + 1]));
        }
        return result;
    }

    static ArrayNode array(Object... items) {
        ArrayNode result = MAPPER.createArrayNode();
        for (Object item : items) {
            result.add(of(item));
        }
        return result;
    }

    static JsonNode of(Object value) {
        if (value == null) {
            return NullNode.instance;
        } else if (value instanceof JsonNode node) {
            return node;
        } else if (value instanceof Stream<?> items) {
            return array(items.toArray());
        } else if (value instanceof Collection<?> items) {
            return array(items.toArray());
        }
        return value instanceof String text ? new TextNode(text) : MAPPER.valueToTree(value);
    }

    static JsonNode parse(String text) {
        return Tasks.unchecked(() -> MAPPER.readTree(text));
    }

    static Stream<JsonNode> stream(JsonNode node) {
        return StreamSupport.stream(node.spliterator(), false);
    }

    /** The first of these fields that the node has. */
    static JsonNode first(JsonNode node, String... names) {
        return Stream.of(names).filter(node::has).map(node::get).findFirst().orElse(MissingNode.getInstance());
    }
}
