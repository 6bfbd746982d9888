package differential;

import static differential.Json.array;
import static differential.Json.object;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.List;

/** Alters, validates and describes the settings of topics, groups and brokers. */
final class ConfigSteps {
    private static final int SET = 0;
    private static final int DELETE = 1;
    private static final int APPEND = 2;
    private static final int SUBTRACT = 3;

    private final World world;
    private final Draw draw;

    ConfigSteps(World world) {
        this.world = world;
        draw = world.draw;
    }

    void alter() {
        Settings kind = draw.of(Settings.TOPIC, Settings.TOPIC, Settings.GROUP);
        JsonNode configs = Settings.configs(kind.draw(draw));
        boolean incremental = draw.percent(80);
        for (JsonNode config : incremental ? configs : array()) {
            boolean isList = config.get("name").asText().matches("cleanup.policy|.*throttled.replicas");
            int operation = isList || world.odd() ? draw.of(SET, APPEND, SUBTRACT) : draw.of(SET, SET, DELETE);
            ((ObjectNode) config).put("configOperation", operation);
        }
        String name = name(kind);
        send(incremental ? "IncrementalAlterConfigs" : "AlterConfigs", kind, name, configs, world.odd());
        describe(kind, name, null);
    }

    /** Odd values are only validated: one that Kafka accepts could make a timeout expire at any moment. */
    void validate() {
        Settings kind = draw.of(Settings.values());
        Settings.Value odd = kind.drawOdd(draw);
        JsonNode config = object("name", kind == Settings.BROKER && draw.flip() ? kind.drawName(draw) : odd.name(), "value", odd.value());
        JsonNode configs = world.usually(array(config), array(config, config), array());
        if (kind == Settings.TOPIC && draw.flip()) {
            world.admin("CreateTopics", world.anyNode(), "validateOnly", true,
                "topics", array(object("name", "~validated", "numPartitions", 1, "replicationFactor", 1, "configs", configs)));
        } else {
            send(draw.of("IncrementalAlterConfigs", "IncrementalAlterConfigs", "AlterConfigs"), kind, name(kind), configs, true);
        }
    }

    void describe() {
        Settings kind = draw.of(Settings.values());
        describe(kind, name(kind),
            kind != Settings.BROKER && draw.flip() ? null
                : draw.list(1, 9, () -> draw.of(kind.drawName(draw), kind.drawOdd(draw).name())));
    }

    private void describe(Settings kind, String name, List<String> keys) {
        world.admin("DescribeConfigs", "node 1", "includeSynonyms", draw.flip(), "includeDocumentation", draw.percent(10),
            "resources", array(object("resourceType", kind.type, "resourceName", name, "configurationKeys", keys)));
    }

    private void send(String api, Settings kind, String name, JsonNode configs, boolean validateOnly) {
        JsonNode resource = object("resourceType", kind.type, "resourceName", name, "configs", configs);
        // Kafka never responds to an AlterConfigs that repeats a resource.
        boolean repeats = !api.equals("AlterConfigs") && world.odd();
        world.admin(api, "node 1", "validateOnly", validateOnly, "resources", repeats ? array(resource, resource) : array(resource));
    }

    private String name(Settings kind) {
        return switch (kind) {
            case TOPIC -> world.usually(world.topic(), "", "~a b");
            case GROUP -> world.usually(draw.of("~g", "~g", "~h"), "");
            case BROKER -> world.usually(draw.of("", "1"), "9", "x");
        };
    }
}
