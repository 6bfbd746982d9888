package differential;

import static differential.Json.object;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.Stream;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.coordinator.group.GroupConfig;
import org.apache.kafka.storage.internals.log.LogConfig;

/**
 * The dynamic settings that histories vary. A row has the chance in percent that a draw includes it, the name, and the values.
 * Some valid extremes are missing, because Kafka stops working with them: an index without room for one entry, and limits on
 * batch sizes and timestamps that reject a transaction marker.
 */
enum Settings {
    TOPIC(2, """
        40 cleanup.policy compact|compact|compact|delete|compact,delete|delete, compact|
        55 internal.segment.bytes 300|1000|5000|100000
        25 compression.type producer|uncompressed|gzip|snappy|lz4|zstd
        60 min.cleanable.dirty.ratio 0|0|0|0.01|0.5|1
        30 delete.retention.ms 0|1|100|9223372036854775807
        15 message.timestamp.type CreateTime|LogAppendTime
        20 segment.ms 1|600000|3600000|9223372036854775807
        20 index.interval.bytes 0|1|200|2147483647
        12 retention.ms -1|0|1|600000|3600000|9223372036854775807
        8 retention.bytes -1|-2|0|1|2000|9223372036854775807
        8 segment.bytes 1048576|2147483647
        8 segment.index.bytes 12|24|100
        8 max.message.bytes 80|100|2000|3000000|2147483647
        4 max.decompressed.message.bytes 1|500|2147483639
        4 segment.jitter.ms 0|1|600000
        5 min.compaction.lag.ms 0|1|3600000
        5 max.compaction.lag.ms 1|3600000|9223372036854775807
        5 message.timestamp.before.max.ms 3600000|600000|9223372036854775807
        10 message.timestamp.after.max.ms 0|600000|9223372036854775807
        8 min.insync.replicas 1|2|4
        4 flush.messages 1|3
        4 flush.ms 0|10
        4 file.delete.delay.ms 1000|60000
        4 preallocate true|FALSE
        4 unclean.leader.election.enable true|false
        4 compression.gzip.level -1|1|9
        4 compression.lz4.level 1|17
        4 compression.zstd.level -131072|0|12
        2 leader.replication.throttled.replicas *|0:1,1:2|
        2 follower.replication.throttled.replicas *|0:1|
        2 local.retention.ms -2|1
        2 local.retention.bytes -2|1
        """),
    GROUP(32, """
        80 share.auto.offset.reset earliest|earliest|earliest|earliest|earliest|earliest|latest|latest|by_duration:PT1H
        35 share.isolation.level read_committed|read_uncommitted
        25 share.delivery.count.limit 2|3|10
        20 share.partition.max.record.locks 100|4000
        10 share.renew.acknowledge.enable true|false
        5 share.record.lock.duration.ms 600000|3600000
        5 share.session.timeout.ms 600000|1800000
        5 share.heartbeat.interval.ms 1|15000
        2 share.assignment.interval.ms 0|100
        5 consumer.session.timeout.ms 600000|1800000
        5 consumer.heartbeat.interval.ms 1|15000
        2 consumer.assignment.interval.ms 0|100
        5 streams.session.timeout.ms 600000|1800000
        5 streams.heartbeat.interval.ms 1|15000
        25 streams.num.standby.replicas 0|1|2
        2 streams.assignment.interval.ms 0|100
        2 streams.initial.rebalance.delay.ms 0|100
        3 streams.task.offset.interval.ms 15000|2147483647
        3 streams.num.warmup.replicas 0|20
        3 streams.acceptable.recovery.lag 0|9223372036854775807
        3 streams.assignor.name sticky
        """),
    BROKER(4, """
        35 transaction.partition.verification.enable true|false|false
        15 log.cleanup.policy compact|delete|compact,delete|
        15 compression.type producer|uncompressed|snappy|zstd
        15 log.message.timestamp.type CreateTime|LogAppendTime
        15 log.message.timestamp.before.max.ms 600000|9223372036854775807
        15 log.message.timestamp.after.max.ms 600000|9223372036854775807
        15 log.retention.ms -1|3600000
        10 log.retention.bytes -1|2000
        15 log.roll.ms 600000|9223372036854775807
        15 log.segment.bytes 1048576
        15 log.index.interval.bytes 0|200
        15 message.max.bytes 50000|3000000
        15 log.cleaner.min.cleanable.ratio 0|1
        15 log.cleaner.delete.retention.ms 0|9223372036854775807
        15 log.cleaner.threads 1|2
        15 log.cleaner.io.buffer.size 2048|1048576
        15 log.flush.interval.messages 5
        15 num.replica.fetchers 1|2
        15 producer.id.expiration.ms 2147483647
        """);

    /** Settings with the addresses and paths of a node, and those that Kafka validates by loading a class or a file. */
    private static final String LOCAL = ".*(listener|bootstrap.servers|log.dir|ssl|sasl|class|reporters|providers).*";

    record Value(String name, String value) {
    }

    private record Row(int percent, List<Value> values) {
    }

    /** The resource type in requests. */
    final int type;
    /** Every combination of values of two settings. */
    final List<List<Value>> pairs;
    private final List<Row> rows;

    Settings(int type, String table) {
        this.type = type;
        rows = parse(table);
        pairs = pairsOf(rows.stream().flatMap(row -> row.values.stream()).distinct().toList());
    }

    /** Draws each row by its chance, and often adds a pair, all of which are equally likely. */
    Map<String, String> draw(Draw draw) {
        Map<String, String> result = drawRows(draw, rows);
        if (draw.percent(60)) {
            draw.among(pairs).forEach(value -> result.put(value.name, value.value));
        }
        return result;
    }

    /** Any setting that Kafka defines, with a value that may be malformed or out of range. */
    Value drawOdd(Draw draw) {
        String name = draw.percent(5) ? "no.such.setting"
            : draw.among(definition().names().stream().filter(each -> !each.matches(LOCAL)).sorted().toList());
        return new Value(name, draw.of(null, "", " ", "-3", "-2", "-1", "0", "1", " 7 ", "+5", "1.5", "1e3", "2147483647", "2147483648",
            "9223372036854775808", "true", "TRUE", "x", ",", "delete,delete", "delete,", "*", "GZIP", "Earliest", "by_duration:-PT1H"));
    }

    String drawName(Draw draw) {
        return draw.among(rows).values.get(0).name;
    }

    ConfigDef definition() {
        return switch (this) {
            case TOPIC -> LogConfig.configDefCopy();
            case GROUP -> GroupConfig.CONFIG_DEF;
            case BROKER -> KafkaConfig.configDef();
        };
    }

    static Map<String, String> drawTable(Draw draw, String table) {
        return drawRows(draw, parse(table));
    }

    static List<List<Value>> pairsOf(List<Value> values) {
        return values.stream()
            .flatMap(first -> values.stream().filter(second -> first.name.compareTo(second.name) < 0).map(second -> List.of(first, second)))
            .toList();
    }

    /** The field "configs" of a request. */
    static JsonNode configs(Map<String, String> values) {
        return Json.of(values.entrySet().stream().map(entry -> object("name", entry.getKey(), "value", entry.getValue())));
    }

    private static Map<String, String> drawRows(Draw draw, List<Row> rows) {
        Map<String, String> result = new TreeMap<>();
        rows.stream().filter(row -> draw.percent(row.percent)).map(row -> draw.among(row.values))
            .forEach(value -> result.put(value.name, value.value));
        return result;
    }

    private static List<Row> parse(String table) {
        return table.lines().map(line -> line.split(" ", 3)).map(words -> new Row(Integer.parseInt(words[0]),
            Stream.of(words[2].split("\\|", -1)).map(value -> new Value(words[1], value)).toList())).toList();
    }
}
