package differential;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.BinaryNode;
import com.fasterxml.jackson.databind.node.POJONode;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.zip.CRC32C;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.header.internals.RecordHeader;
import org.apache.kafka.common.record.TimestampType;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.MemoryRecordsBuilder;
import org.apache.kafka.common.record.internal.Record;
import org.apache.kafka.common.record.internal.RecordBatch;
import org.apache.kafka.common.utils.internals.BufferSupplier;

/** Builds record batches from their descriptions, and reads batches as the Java consumer does. */
final class Batches {
    static final List<String> DEFECTS = List.of("checksum", "truncated", "twice", "empty", "baseOffset", "offsetGap", "count", "control",
        "appendTime", "maxTimestamp", "lastOffsetDelta", "leaderEpoch");
    /** Timestamps differ by multiples of this, plus a few milliseconds, so that none is near a limit while the clock advances. */
    static final long TIME_UNIT_MS = 25 * 60_000;

    // Positions in the batch header.
    private static final int LEADER_EPOCH = 12;
    private static final int CRC = 17;
    private static final int ATTRIBUTES = 21;
    private static final int LAST_OFFSET_DELTA = 23;
    private static final int MAX_TIMESTAMP = 35;
    private static final int PRODUCER_ID = 43;
    private static final int PRODUCER_EPOCH = 51;
    private static final int BASE_SEQUENCE = 53;
    private static final int COUNT = 57;

    private Batches() {
    }

    static byte[] build(JsonNode given, long startMs) {
        Draw draw = new Draw(given.path("seed").asLong());
        String defect = given.path("defect").asText();
        MemoryRecordsBuilder builder = MemoryRecords.builder(ByteBuffer.allocate(1024),
            Compression.of(given.path("codec").asText("none")).build(), TimestampType.CREATE_TIME, 0);
        for (int i = 0; i < given.path("count").asInt(1); i++) {
            int keys = given.path("keys").asInt();
            byte[] key = keys == 0 ? null : "k".repeat(draw.below(keys)).getBytes(StandardCharsets.UTF_8);
            int size = given.path("bytes").asInt();
            byte[] value = draw.percent(given.path("tombstones").asInt()) ? null : draw.bytes(i == 0 ? size : draw.below(size + 1));
            List<Header> headers = draw.list(0, given.path("headers").asInt(),
                () -> new RecordHeader(draw.of("", "h", "h", "\u00fc"), draw.percent(20) ? null : draw.bytes(draw.below(9))));
            long timestamp = timestamp(given.path("time").asText("0"), startMs, draw);
            builder.appendWithOffset(defect.equals("offsetGap") ? 2L * i : i, timestamp, key, value, headers.toArray(Header[]::new));
        }
        // The builder would reject inconsistent producer fields, which is the broker's job here.
        ByteBuffer batch = ByteBuffer.wrap(bytes(builder.build().buffer()));
        batch.putLong(PRODUCER_ID, given.path("producerId").asLong(-1));
        batch.putShort(PRODUCER_EPOCH, (short) given.path("producerEpoch").asInt(-1));
        batch.putInt(BASE_SEQUENCE, given.path("sequence").asInt(-1));
        setAttribute(batch, given.path("transactional").asBoolean() ? 0x10 : 0);
        return seal(batch, defect);
    }

    /** Validates the batch and decompresses it, even if it is empty. */
    static List<Record> records(RecordBatch batch) {
        batch.ensureValid();
        List<Record> records = new ArrayList<>();
        try (var iterator = batch.streamingIterator(BufferSupplier.NO_CACHING)) {
            iterator.forEachRemaining(records::add);
        }
        return records;
    }

    static MemoryRecords of(JsonNode field) {
        if (field instanceof BinaryNode bytes) {
            return MemoryRecords.readableRecords(ByteBuffer.wrap(bytes.binaryValue()));
        }
        return field instanceof POJONode node && node.getPojo() instanceof MemoryRecords records ? records : MemoryRecords.EMPTY;
    }

    static byte[] bytes(ByteBuffer buffer) {
        byte[] bytes = new byte[buffer.remaining()];
        buffer.duplicate().get(bytes);
        return bytes;
    }

    private static long timestamp(String time, long startMs, Draw draw) {
        return switch (time) {
            case "none" -> RecordBatch.NO_TIMESTAMP;
            case "epoch" -> draw.below(3);
            case "max" -> Long.MAX_VALUE - draw.below(2);
            case "mixed" -> timestamp(draw.of("-9", "-3", "-1", "0", "0", "1", "none"), startMs, draw);
            default -> startMs + Long.parseLong(time) * TIME_UNIT_MS - 1 - draw.below(6);
        };
    }

    private static byte[] seal(ByteBuffer batch, String defect) {
        switch (defect) {
            case "baseOffset" -> batch.putLong(0, 5);
            case "leaderEpoch" -> batch.putInt(LEADER_EPOCH, 77);
            case "count" -> batch.putInt(COUNT, batch.getInt(COUNT) - 1);
            case "lastOffsetDelta" -> batch.putInt(LAST_OFFSET_DELTA, batch.getInt(COUNT));
            case "maxTimestamp" -> batch.putLong(MAX_TIMESTAMP, -1);
            case "appendTime" -> setAttribute(batch, 0x08);
            case "control" -> setAttribute(batch, 0x20);
            default -> { }
        }
        CRC32C checksum = new CRC32C();
        checksum.update(batch.duplicate().position(ATTRIBUTES));
        byte[] bytes = batch.putInt(CRC, (int) checksum.getValue() + (defect.equals("checksum") ? 1 : 0)).array();
        return switch (defect) {
            case "truncated" -> Arrays.copyOf(bytes, bytes.length - 1);
            case "twice" -> ByteBuffer.allocate(2 * bytes.length).put(bytes).put(bytes).array();
            case "empty" -> new byte[0];
            default -> bytes;
        };
    }

    private static void setAttribute(ByteBuffer batch, int bit) {
        batch.putShort(ATTRIBUTES, (short) (batch.getShort(ATTRIBUTES) | bit));
    }
}
