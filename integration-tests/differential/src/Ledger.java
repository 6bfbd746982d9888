package differential;

import differential.Uncertainty.Cause;
import java.util.BitSet;
import java.util.HashMap;
import java.util.Map;
import java.util.NavigableMap;
import java.util.TreeMap;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.record.internal.Record;
import org.apache.kafka.common.record.internal.RecordBatch;

/** The records that one cluster acknowledged. Every read is checked against it, also where the clusters may differ. */
final class Ledger {
    private enum Outcome { OPEN, COMMITTED, ABORTED }

    private record Entry(Content content, long producerId, Outcome outcome) {
    }

    private static final class Log {
        private final NavigableMap<Long, Entry> entries = new TreeMap<>();
        private long deletedBefore;
        /** The offsets that the share group has ever acquired. */
        private final BitSet acquired = new BitSet();
    }

    private final String kind;
    private final ClientState state;
    private final Uncertainty uncertainty;
    private final Map<String, Log> logs = new HashMap<>();

    Ledger(String kind, ClientState state, Uncertainty uncertainty) {
        this.kind = kind;
        this.state = state;
        this.uncertainty = uncertainty;
    }

    /** Records an acknowledged batch, unless the broker recognized a duplicate. Returns whether it is new. */
    boolean append(TopicPartition partition, RecordBatch batch, long baseOffset, long appendTime) {
        NavigableMap<Long, Entry> entries = log(partition).entries;
        if (entries.ceilingKey(baseOffset) != null) {
            require(batch.hasProducerId(), "offsets increase", partition, baseOffset);
            return false;
        }
        long offset = baseOffset;
        for (Record record : batch) {
            Content content = appendTime == -1 ? Content.of(record) : Content.of(record).at(appendTime);
            entries.put(offset++, new Entry(content, batch.producerId(), batch.isTransactional() ? Outcome.OPEN : Outcome.COMMITTED));
        }
        return true;
    }

    void endTransaction(TopicPartition partition, long producerId, boolean committed) {
        log(partition).entries.replaceAll((offset, entry) -> entry.producerId != producerId || entry.outcome != Outcome.OPEN ? entry
            : new Entry(entry.content, producerId, committed ? Outcome.COMMITTED : Outcome.ABORTED));
    }

    void deleteRecords(TopicPartition partition, long before) {
        log(partition).deletedBefore = Math.max(log(partition).deletedBefore, before);
    }

    /** Checks that DeleteRecords or retention accounts for each record below the log start offset. */
    void checkStart(TopicPartition partition, long start) {
        log(partition).entries.headMap(start).forEach((offset, entry) ->
            require(mayBeDeleted(partition, offset, entry), "retention deletes only expired records", partition, offset));
    }

    /** Checks the records that a client received for the offsets in [from, to). */
    void checkRead(TopicPartition partition, long from, long to, Map<Long, Content> received, boolean committedOnly) {
        NavigableMap<Long, Entry> entries = log(partition).entries;
        received.forEach((offset, content) -> {
            Entry entry = entries.get(offset);
            require(entry != null && entry.content.equals(content), "a record is read as it was written", partition,
                offset + ": wrote " + entry + ", read " + content);
            require(!committedOnly || entry.outcome == Outcome.COMMITTED, "read_committed returns committed records", partition, offset);
        });
        entries.subMap(from, Math.max(from, to)).forEach((offset, entry) -> require(
            received.containsKey(offset) || committedOnly && entry.outcome == Outcome.ABORTED || isCompactable(partition, offset, entry),
            "a read skips no record", partition, offset));
    }

    /** Checks that a share group that starts at the beginning of the log has acquired every record before this range. */
    void checkAcquired(String group, TopicPartition partition, int first, int last) {
        Log log = log(partition);
        log.acquired.set(first, last + 1);
        if (!uncertainty.has(group, Cause.SHARE_OFFSETS_CHANGED, Cause.SHARE_LATE_START)) {
            log.entries.headMap((long) first).forEach((offset, entry) -> require(
                log.acquired.get(offset.intValue()) || entry.outcome == Outcome.ABORTED || mayBeDeleted(partition, offset, entry),
                "a share group skips no record", partition, offset));
        }
    }

    /** Checks that a lookup by timestamp passed over no record that cleanup has to keep. */
    void checkLookup(TopicPartition partition, long timestamp, long found) {
        Log log = log(partition);
        // Kafka searches only one segment, whose matching records may have been deleted.
        if (found >= 0 || !kind.equals("kafka")) {
            log.entries.headMap(found < 0 ? Long.MAX_VALUE : found).forEach((offset, entry) -> require(
                entry.content.timestamp() < timestamp || mayBeDeleted(partition, offset, entry),
                "a lookup skips no record", partition, offset));
        }
    }

    private boolean mayBeDeleted(TopicPartition partition, long offset, Entry entry) {
        return offset < log(partition).deletedBefore || uncertainty.mayExpire(partition.topic(), entry.content.timestamp())
            || isCompactable(partition, offset, entry);
    }

    private boolean isCompactable(TopicPartition partition, long offset, Entry entry) {
        Content content = entry.content;
        return uncertainty.has(partition.topic(), Cause.COMPACTION) && entry.outcome != Outcome.OPEN
            && (entry.outcome == Outcome.ABORTED || content.key().equals(Content.NULL)
                || content.value().equals(Content.NULL) && uncertainty.has(partition.topic(), Cause.TOMBSTONE_EXPIRY)
                || log(partition).entries.tailMap(offset, false).values().stream()
                    .anyMatch(later -> later.outcome == Outcome.COMMITTED && later.content.key().equals(content.key())));
    }

    private Log log(TopicPartition partition) {
        return logs.computeIfAbsent(state.get(partition.topic() + ".id").asText() + partition.partition(), key -> new Log());
    }

    private void require(boolean holds, String invariant, TopicPartition partition, Object offset) {
        if (!holds) {
            throw new Violation(kind, invariant, partition + " at offset " + offset);
        }
    }
}
