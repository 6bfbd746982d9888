package differential;

import static differential.Json.array;
import static differential.Json.object;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import differential.Uncertainty.Cause;
import java.util.ArrayList;
import java.util.List;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.record.internal.Record;
import org.apache.kafka.common.record.internal.RecordBatch;

/** The state of a history's partitions that both sides have to reach, also if cleanup ran at different times. */
final class LogSummary {
    private LogSummary() {
    }

    static JsonNode of(Side side, Uncertainty uncertainty) {
        LogObserver logs = new LogObserver(side);
        ObjectNode result = object();
        for (TopicPartition partition : side.state.partitions()) {
            String topic = partition.topic();
            long start = logs.offset(partition, -2, 0, -1);
            long end = logs.offset(partition, -1, 0, -1);
            side.ledger.checkStart(partition, start);
            ObjectNode summary = result.putObject("[" + partition + "]").put("end", end);
            boolean expires = uncertainty.has(topic, Cause.RETENTION);
            boolean compacts = uncertainty.has(topic, Cause.COMPACTION);
            if (!expires) {
                summary.put("lastStableOffset", Math.max(start, logs.offset(partition, -1, 1, -1)));
            }
            boolean converges = !uncertainty.has(topic, Cause.LAYOUT, Cause.CLEANUP_ORDER);
            if (!expires && !compacts || converges && expires != compacts) {
                summary.put("start", start).set("values", Json.of(values(side, partition, start, end)));
            }
        }
        return result;
    }

    /** The offsets of the records with a value. Tombstones and markers disappear in later passes of the cleaner. */
    private static List<Long> values(Side side, TopicPartition partition, long start, long end) {
        List<Long> offsets = new ArrayList<>();
        long next = start;
        for (long from = -1; from < next && next < end;) {
            from = next;
            JsonNode topic = object("topicId", World.id(partition.topic()),
                "partitions", array(object("partition", partition.partition(), "fetchOffset", from, "partitionMaxBytes", 1 << 24)));
            JsonNode response = side.call("Fetch", World.leader(partition), "topics", array(topic));
            for (RecordBatch batch : Batches.of(response.findPath("records")).batches()) {
                for (Record record : batch) {
                    if (!batch.isControlBatch() && record.hasValue() && record.offset() >= start) {
                        offsets.add(record.offset());
                    }
                }
                next = batch.nextOffset();
            }
        }
        return offsets;
    }
}
