package differential;

import static differential.Json.stream;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.ArrayList;
import java.util.EnumMap;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.IntStream;
import org.apache.kafka.common.protocol.ApiKeys;

/** Records what the histories varied, and lists what they did not by Kafka's own definitions of APIs and settings. */
final class Coverage {
    private final Map<String, Set<Integer>> versions = new TreeMap<>();
    private final Map<String, String> firstValues = new HashMap<>();
    private final Set<String> variedFields = new HashSet<>();
    private final Map<Settings, Set<String>> names = new EnumMap<>(Settings.class);
    private final Map<Settings, Set<List<Settings.Value>>> pairs = new EnumMap<>(Settings.class);

    Coverage() {
        for (Settings kind : Settings.values()) {
            names.put(kind, new HashSet<>());
            pairs.put(kind, new HashSet<>());
        }
    }

    void add(JsonNode setup, List<Step> steps) {
        setup.path("settings").fieldNames().forEachRemaining(names.get(Settings.BROKER)::add);
        for (Step step : steps) {
            if (!step.to().isEmpty()) {
                versions.computeIfAbsent(step.name(), key -> new HashSet<>()).add(step.version());
                addFields(step.name(), step.api().complete(step.body(), step.version()));
            }
            if (!step.body().path("validateOnly").asBoolean()) {
                step.body().findParents("configs").forEach(this::addSettings);
            }
        }
    }

    List<String> describe() {
        List<String> lines = new ArrayList<>();
        lines.add("APIs never sent: "
            + ApiKeys.clientApis().stream().map(key -> key.name).filter(name -> !versions.containsKey(name)).toList());
        lines.add("Versions never sent: " + versions.keySet().stream()
            .flatMap(name -> IntStream.rangeClosed(Api.named(name).key.oldestVersion(), Api.named(name).latest())
                .filter(version -> !versions.get(name).contains(version)).mapToObj(version -> name + " v" + version)).toList());
        List<String> fields = versions.keySet().stream()
            .flatMap(name -> Api.named(name).fieldPaths().stream().map(path -> name + "." + path)).toList();
        List<String> constant = fields.stream()
            .filter(path -> variedFields.stream().noneMatch(varied -> (path + ".").startsWith(varied + "."))).toList();
        lines.add("Request fields never varied (" + constant.size() + " of " + fields.size() + " in " + versions.size() + " APIs): "
            + constant);
        for (Settings kind : Settings.values()) {
            Set<String> defined = kind.definition().names();
            List<String> never = defined.stream().filter(name -> !names.get(kind).contains(name)).sorted().toList();
            lines.add(kind + " settings: " + kind.pairs.stream().filter(pairs.get(kind)::contains).count() + " of " + kind.pairs.size()
                + " pairs of values requested; never varied (" + never.size() + " of " + defined.size() + "): " + never);
        }
        return lines;
    }

    private void addSettings(JsonNode resource) {
        List<Settings.Value> values = stream(resource.get("configs"))
            .map(config -> new Settings.Value(config.get("name").asText(), config.get("value").asText())).toList();
        for (Settings kind : Settings.values()) {
            if (kind.type == resource.path("resourceType").asInt(Settings.TOPIC.type)) {
                values.forEach(value -> names.get(kind).add(value.name()));
                pairs.get(kind).addAll(Settings.pairsOf(values));
            }
        }
    }

    private void addFields(String path, JsonNode node) {
        if (node.isArray()) {
            node.forEach(item -> addFields(path, item));
        } else if (node.isObject() && !node.has("encode")) {
            node.properties().forEach(field -> addFields(path + "." + field.getKey(), field.getValue()));
        } else if (!firstValues.computeIfAbsent(path, key -> node.toString()).equals(node.toString())) {
            variedFields.add(path);
        }
    }
}
