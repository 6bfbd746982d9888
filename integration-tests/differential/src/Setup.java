package differential;

import static differential.Json.object;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.List;

/** Draws what histories share: a run's topology and static settings, and a round's restarts and broker settings. */
final class Setup {
    /** Background work runs often, and nothing expires unless a history asks for it. TYPE is each of the newer group types. */
    private static final String FIXED = """
        log.initial.task.delay.ms=0
        log.retention.check.interval.ms=100
        log.cleaner.backoff.ms=50
        log.cleaner.dedupe.buffer.size=4194304
        log.segment.delete.delay.ms=5000
        log.index.size.max.bytes=65536
        auto.leader.rebalance.enable=false
        default.replication.factor=1
        min.insync.replicas=1
        broker.heartbeat.interval.ms=500
        replica.fetch.backoff.ms=50
        replica.fetch.wait.max.ms=100
        transaction.abort.timed.out.transaction.cleanup.interval.ms=100
        transaction.state.log.min.isr=1
        share.coordinator.state.topic.min.isr=1
        share.coordinator.state.topic.num.partitions=2
        group.min.session.timeout.ms=100
        group.TYPE.session.timeout.ms=900000
        group.TYPE.min.session.timeout.ms=100
        group.TYPE.max.session.timeout.ms=1800000
        group.TYPE.min.heartbeat.interval.ms=1
        group.TYPE.assignment.interval.ms=0
        group.TYPE.assignor.offload.enable=false
        group.streams.initial.rebalance.delay.ms=0
        group.share.record.lock.duration.ms=900000
        group.share.min.record.lock.duration.ms=1000
        group.share.max.record.lock.duration.ms=3600000
        """;
    private static final String VARIED = """
        30 auto.create.topics.enable false
        30 num.partitions 2|3
        25 fetch.max.bytes 1024|20000
        10 max.incremental.fetch.session.cache.slots 0
        25 max.request.partition.size.limit 1|3
        20 transaction.partition.verification.enable false
        20 transaction.max.timeout.ms 600000|2147483647
        25 offset.metadata.max.bytes 0|10
        25 offsets.topic.compression.codec 1|2|3|4
        30 offsets.topic.num.partitions 1|7
        15 group.max.size 2
        15 group.consumer.max.size 2
        15 group.share.max.size 2
        15 group.streams.max.size 2
        40 group.consumer.assignors range|range,uniform|uniform
        30 group.consumer.migration.policy disabled|upgrade|DOWNGRADE
        25 group.streams.num.standby.replicas 1|2
        25 group.share.delivery.count.limit 2|10
        25 group.share.partition.max.record.locks 100
        25 share.coordinator.snapshot.update.records.per.snapshot 0|2
        20 log.retention.hours -1|48
        15 log.roll.hours 1
        20 replica.fetch.max.bytes 1|2000
        40 replica.selector.class org.apache.kafka.common.replica.RackAwareReplicaSelector
        25 authorizer.class.name org.apache.kafka.metadata.authorizer.StandardAuthorizer
        """;
    private static final String FEATURES = """
        20 transaction.version 1
        20 eligible.leader.replicas.version 0
        """;

    private Setup() {
    }

    static JsonNode draw(Draw draw, int nodes) {
        return object("nodes", nodes, "disks", draw.of(1, 1, 2), "settings", Settings.drawTable(draw, VARIED),
            "features", Settings.drawTable(draw, FEATURES));
    }

    /** Adds the settings that every run has. */
    static JsonNode complete(JsonNode setup) {
        ObjectNode settings = object("share.coordinator.state.topic.replication.factor", setup.get("nodes"));
        for (String type : List.of("consumer", "share", "streams")) {
            FIXED.replace("TYPE", type).lines().map(line -> line.split("=")).forEach(parts -> settings.put(parts[0], parts[1]));
        }
        // Ottla creates no cluster with super users that have no effect.
        if (!setup.get("settings").path("authorizer.class.name").asText().isEmpty()) {
            settings.put("super.users", "User:ANONYMOUS");
        }
        settings.setAll((ObjectNode) setup.get("settings"));
        return setup.<ObjectNode>deepCopy().set("settings", settings);
    }

    static List<Step> sharedSteps(Draw draw, JsonNode setup) {
        int nodes = setup.get("nodes").asInt();
        List<Step> steps = draw.list(0, 2, () -> Step.action(Step.CONFIGURE_BROKERS, object("resourceType", Settings.BROKER.type,
            "resourceName", nodes == 1 && draw.percent(30) ? "1" : "", "configs", Settings.configs(Settings.BROKER.draw(draw)))));
        if (draw.percent(nodes == 1 ? 25 : 50)) {
            steps.add(Step.action(Step.RESTART, object("node", draw.between(1, nodes), "kill", draw.percent(40))));
        }
        return steps;
    }
}
