package org.apache.kafka.common.utils;

import java.io.InputStream;
import java.nio.ByteBuffer;

/** A stream over a buffer. Aiven's plug-in links against this class, which Kafka 4.4.0 has in another package. */
public final class ByteBufferInputStream extends InputStream {
    private final ByteBuffer source;

    public ByteBufferInputStream(ByteBuffer source) {
        this.source = source;
    }

    @Override
    public int available() {
        return source.remaining();
    }

    @Override
    public int read() {
        return available() == 0 ? -1 : Byte.toUnsignedInt(source.get());
    }

    @Override
    public int read(byte[] target, int start, int wanted) {
        int count = Math.min(wanted, available());
        source.get(target, start, count);
        return count == 0 && wanted > 0 ? -1 : count;
    }
}
