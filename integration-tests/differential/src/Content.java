package differential;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import java.util.zip.CRC32;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.record.internal.Record;

/** A record, with digests in place of its bytes. */
record Content(long timestamp, String key, String value, String headers) {
    static final String NULL = "null";

    static Content of(Record record) {
        return new Content(record.timestamp(), digest(record.key()), digest(record.value()), digest(record.headers()));
    }

    static Content of(ConsumerRecord<byte[], byte[]> record) {
        return new Content(record.timestamp(), digest(record.key()), digest(record.value()), digest(record.headers().toArray()));
    }

    Content at(long appendTime) {
        return new Content(appendTime, key, value, headers);
    }

    static String digest(ByteBuffer data) {
        if (data == null) {
            return NULL;
        }
        CRC32 checksum = new CRC32();
        checksum.update(data.duplicate());
        return data.remaining() + ":" + Long.toHexString(checksum.getValue());
    }

    private static String digest(byte[] data) {
        return digest(data == null ? null : ByteBuffer.wrap(data));
    }

    private static String digest(Header[] headers) {
        return Stream.of(headers).map(header -> digest(StandardCharsets.UTF_8.encode(header.key())) + "=" + digest(header.value()))
            .collect(Collectors.joining(","));
    }
}
