package differential;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/**
 * A value in which the normalized responses differ.
 *
 * @param path field names, and the keys of array items in brackets
 */
record Difference(Step step, List<String> path, JsonNode kafkaResponse, JsonNode ottlaResponse) {
    /** Lists error codes first. A different error code explains the other fields of its object, which are omitted. */
    static List<Difference> between(Step step, JsonNode kafka, JsonNode ottla) {
        List<Difference> found = new ArrayList<>();
        new Difference(step, List.of(), kafka, ottla).collect(kafka, ottla, found);
        found.sort(Comparator.comparing(difference -> !difference.isErrorCode()));
        return found;
    }

    JsonNode kafka() {
        return follow(kafkaResponse, path);
    }

    JsonNode ottla() {
        return follow(ottlaResponse, path);
    }

    /** Another field of the same object in Kafka's response. */
    JsonNode sibling(String field) {
        return follow(kafkaResponse, path.subList(0, path.size() - 1)).path(field);
    }

    JsonNode ottlaSibling(String field) {
        return follow(ottlaResponse, path.subList(0, path.size() - 1)).path(field);
    }

    /** Whether the value is one of these fields or inside one. */
    boolean in(String... fields) {
        return Stream.of(fields).anyMatch(path::contains);
    }

    boolean isErrorCode() {
        return in("errorCode", "partitionErrorCode", "acknowledgeErrorCode");
    }

    /** Whether the two values match these patterns. */
    boolean are(String kafka, String ottla) {
        return kafka().asText().matches(kafka) && ottla().asText().matches(ottla);
    }

    /** Whether only one side has an item of an array. */
    boolean isItem() {
        return path.get(path.size() - 1).startsWith("[");
    }

    /** Whether either side has one of these values. */
    boolean involves(String... values) {
        return List.of(values).contains(kafka().asText()) || List.of(values).contains(ottla().asText());
    }

    /** The same for differences that probably have the same cause. */
    String signature() {
        String fields = path.stream().filter(name -> !name.startsWith("[")).collect(Collectors.joining("."));
        return step.name() + " " + fields + ": Kafka " + kind(kafka()) + ", Ottla " + kind(ottla());
    }

    @Override
    public String toString() {
        return String.join(".", path) + ": Kafka " + kafka() + ", Ottla " + ottla();
    }

    private void collect(JsonNode kafka, JsonNode ottla, List<Difference> found) {
        if (kafka.equals(ottla)) {
            return;
        } else if (!kafka.isObject() || !ottla.isObject()) {
            found.add(this);
            return;
        }
        Set<String> fields = new LinkedHashSet<>();
        kafka.fieldNames().forEachRemaining(fields::add);
        ottla.fieldNames().forEachRemaining(fields::add);
        Stream.of(Connection.DISCONNECTED, Execution.PARKED, "timedOut", "malformed", "errorCode")
            .filter(field -> !kafka.path(field).equals(ottla.path(field))).findFirst().ifPresent(field -> fields.retainAll(Set.of(field)));
        for (String field : fields) {
            List<String> longer = Stream.concat(path.stream(), Stream.of(field)).toList();
            new Difference(step, longer, kafkaResponse, ottlaResponse).collect(kafka.path(field), ottla.path(field), found);
        }
    }

    private static String kind(JsonNode value) {
        return value.asText().matches("[A-Z][A-Za-z_]+|true|false|-1") ? value.asText()
            : value.getNodeType().name().toLowerCase(Locale.ROOT);
    }

    private static JsonNode follow(JsonNode root, List<String> path) {
        JsonNode node = root;
        for (String name : path) {
            node = node.path(name);
        }
        return node;
    }
}
