package differential;

import static differential.Json.object;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.Set;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/**
 * One line of a history: a request, or one of the actions below.
 *
 * @param to "node ID", "leader TOPIC PARTITION", "group ID" or "transaction ID"
 * @param body a template; see {@link ClientState#resolve}
 */
record Step(String name, int version, String client, String to, JsonNode body) {
    static final String RESTART = "Restart";
    static final String CONFIGURE_BROKERS = "ConfigureBrokers";
    static final String SLEEP = "Sleep";
    static final String STABILIZE = "Stabilize";
    static final String READ_ALL = "ReadAll";
    /** A Fetch that may wait this long stays in flight while the history continues. */
    static final int PARKED_WAIT_MS = 600_000;

    private static final Pattern NAME = Pattern.compile("~[\\w-]+");

    static Step action(String name, JsonNode body) {
        return new Step(name, 0, "", "", body);
    }

    /** A request of the latest version, from the client that observes the cluster. */
    static Step probe(String api, String to, JsonNode body) {
        return new Step(api, Api.named(api).latest(), "probe", to, body);
    }

    static Step parse(JsonNode line) {
        return new Step(line.required("step").asText(), line.path("version").asInt(), line.path("client").asText(),
            line.path("to").asText(), line.required("body"));
    }

    Api api() {
        return Api.named(name);
    }

    boolean is(String... names) {
        return List.of(names).contains(name);
    }

    /** Whether the step affects all histories on the cluster. */
    boolean isShared() {
        return is(RESTART, CONFIGURE_BROKERS);
    }

    /** Whether the response may depend on later steps. */
    boolean parks() {
        return is("JoinGroup", "SyncGroup") || body.path("maxWaitMs").asInt() == PARKED_WAIT_MS;
    }

    boolean isReadOnly() {
        return name.contains("Describe") || name.startsWith("List") || is("OffsetFetch", "OffsetForLeaderEpoch", "FindCoordinator")
            || body.path("validateOnly").asBoolean() || is("Fetch") && !parks() && body.path("sessionEpoch").asText("-1").equals("-1");
    }

    /** The group whose coordinator or share partitions the request addresses, or null. */
    String group() {
        return to.startsWith("group ") ? to.substring("group ".length()) : body.path("groupId").textValue();
    }

    /** The topics, groups and transactional ids that the step mentions. */
    Set<String> names() {
        return NAME.matcher(body.toString()).results().map(match -> match.group()).collect(Collectors.toSet());
    }

    @Override
    public String toString() {
        return (to.isEmpty() ? object("step", name, "body", body)
            : object("step", name, "version", version, "client", client, "to", to, "body", body)).toString();
    }
}
