package differential;

import java.io.File;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.TreeMap;
import java.util.stream.Stream;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.record.internal.FileRecords;
import org.apache.kafka.common.record.internal.Record;
import org.apache.kafka.common.record.internal.RecordBatch;
import org.apache.kafka.storage.internals.log.OffsetIndex;
import org.apache.kafka.storage.internals.log.TimeIndex;
import org.apache.kafka.storage.internals.log.TransactionIndex;

/** Verifies the segments and indexes of every replica of a history's partitions with Kafka's log classes. */
record SegmentCheck(Side side) {
    private static final String INVARIANT = "Kafka's log reader accepts the segments";
    private static final int ATTEMPTS = 5;

    void check() {
        for (TopicPartition partition : side.state.partitions()) {
            List<Path> replicas = side.replicas(partition);
            if (replicas.isEmpty()) {
                throw new Violation(side.nodes.kind, INVARIANT, partition + " has no directory");
            }
            replicas.forEach(this::checkReplica);
        }
    }

    /** The broker may replace or delete segments meanwhile, so only a lasting failure counts. */
    private void checkReplica(Path directory) {
        for (int attempt = 1;; attempt++) {
            try (Stream<Path> files = Files.list(directory)) {
                long next = 0;
                for (Path segment : files.filter(file -> file.toString().endsWith(".log")).sorted().toList()) {
                    next = checkSegment(segment, next);
                }
                return;
            } catch (IOException | RuntimeException error) {
                if (attempt == ATTEMPTS) {
                    throw new Violation(side.nodes.kind, INVARIANT, directory.getFileName() + ": " + error);
                }
                Tasks.sleep(200);
            }
        }
    }

    /** Returns the offset after the segment's last batch. */
    private static long checkSegment(Path segment, long previousEnd) throws IOException {
        long base = Long.parseLong(segment.getFileName().toString().replace(".log", ""));
        require(base >= previousEnd, segment, "overlaps its predecessor");
        long next = base;
        long maxTimestamp = -1;
        int position = 0;
        Map<Integer, Long> lastOffsets = new HashMap<>();
        NavigableMap<Long, Long> maxTimestamps = new TreeMap<>();
        FileRecords records = FileRecords.open(segment.toFile(), false);
        try (var channel = records.channel()) {
            // Zeros follow the batches of a preallocated segment.
            for (ByteBuffer length = ByteBuffer.allocate(4); channel.read(length.clear(), position + 8L) == 4 && length.getInt(0) != 0;) {
                require(position + 12L + length.getInt(0) <= records.sizeInBytes(), segment,
                    "has " + records.sizeInBytes() + " bytes, but a batch of length " + length.getInt(0) + " at " + position);
                RecordBatch batch = records.batchesFrom(position).iterator().next();
                require(batch.baseOffset() >= next, segment, "has a batch out of order at " + position);
                for (Record record : Batches.records(batch)) {
                    require(record.offset() >= next && record.offset() <= batch.lastOffset() && record.timestamp() <= batch.maxTimestamp(),
                        segment, "has a record outside its batch's bounds at offset " + record.offset());
                    next = record.offset() + 1;
                }
                next = batch.nextOffset();
                maxTimestamp = Math.max(maxTimestamp, batch.maxTimestamp());
                lastOffsets.put(position, batch.lastOffset());
                maxTimestamps.put(batch.lastOffset(), maxTimestamp);
                position += batch.sizeInBytes();
            }
        }
        checkIndexes(segment, base, lastOffsets, maxTimestamps);
        return next;
    }

    /** Kafka's index classes resize their files, so they get copies. An entry of zeros begins the unused part. */
    private static void checkIndexes(Path segment, long base, Map<Integer, Long> lastOffsets, NavigableMap<Long, Long> maxTimestamps)
        throws IOException {
        Path copy = Files.createTempFile("index", "");
        try {
            try (OffsetIndex index = new OffsetIndex(copy(segment, ".index", copy), base)) {
                index.sanityCheck();
                for (int i = 0; i < index.entries() && index.entry(i).position() > 0; i++) {
                    require(lastOffsets.getOrDefault(index.entry(i).position(), Long.MAX_VALUE) <= index.entry(i).offset(), segment,
                        "has the wrong index entry " + index.entry(i));
                }
            }
            try (TimeIndex index = new TimeIndex(copy(segment, ".timeindex", copy), base, -1)) {
                for (int i = 0; i < index.entries() && index.entry(i).timestamp() > 0; i++) {
                    Map.Entry<Long, Long> actual = maxTimestamps.ceilingEntry(index.entry(i).offset());
                    require(actual != null && actual.getValue() == index.entry(i).timestamp(), segment,
                        "has the wrong time index entry " + index.entry(i));
                }
            }
            try (TransactionIndex index = new TransactionIndex(base, copy(segment, ".txnindex", copy))) {
                index.sanityCheck();
            }
        } finally {
            Files.delete(copy);
        }
    }

    /** Kafka rebuilds a missing index, so that counts as empty. */
    private static File copy(Path segment, String suffix, Path target) throws IOException {
        Path index = segment.resolveSibling(segment.getFileName().toString().replace(".log", suffix));
        return Files.write(target, Files.exists(index) ? Files.readAllBytes(index) : new byte[0]).toFile();
    }

    private static void require(boolean holds, Path segment, String problem) throws IOException {
        if (!holds) {
            throw new IOException(segment.getFileName() + " " + problem);
        }
    }
}
