package org.apache.kafka.common.test;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.MetadataProvenance;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.metadata.MetadataRecordSerde;
import org.apache.kafka.raft.FileQuorumStateStore;
import org.apache.kafka.raft.LeaderAndEpoch;
import org.apache.kafka.server.common.KRaftVersion;

/** A node's metadata, which Kafka's classes replay from the first segment of the node's log. */
final class MetadataLog {
    /** The time that a node gets to apply a record after it has written it. */
    private static final long APPLY_MS = NodeProcess.IS_KAFKA ? 1500 : 150;

    private final Path segment;
    private final KRaftMetadataCache cache;
    private MetadataImage image = MetadataImage.EMPTY;
    private long endOffset;

    MetadataLog(int id, Path directory) {
        segment = directory.resolve("__cluster_metadata-0/00000000000000000000.log");
        cache = new KRaftMetadataCache(id, () -> KRaftVersion.KRAFT_VERSION_0);
    }

    synchronized KRaftMetadataCache cache() {
        replay();
        return cache;
    }

    synchronized MetadataImage image() {
        replay();
        return image;
    }

    synchronized long endOffset() {
        replay();
        return endOffset;
    }

    LeaderAndEpoch leader() {
        var election = new FileQuorumStateStore(segment.resolveSibling("quorum-state").toFile()).readElectionState().orElseThrow();
        return new LeaderAndEpoch(election.optionalLeaderId(), election.epoch());
    }

    private void replay() {
        String[] snapshots = segment.getParent().toFile().list((directory, name) -> name.matches("0*[1-9].*\\.checkpoint"));
        if (snapshots != null && snapshots.length > 0 && !Files.exists(segment)) {
            throw JvmInternals.needed("the metadata of a node that loaded a snapshot");
        }
        MetadataDelta delta = new MetadataDelta.Builder().setImage(image).build();
        boolean changed = false;
        for (var batch : read(segment).batches()) {
            if (batch.baseOffset() >= endOffset && !batch.isControlBatch()) {
                for (var entry : batch) {
                    ApiMessage message =
                        MetadataRecordSerde.INSTANCE.read(new ByteBufferAccessor(entry.value()), entry.valueSize()).message();
                    if (!message.getClass().getSimpleName().matches("NoOpRecord|.*TransactionRecord")) {
                        delta.replay(message);
                        changed = true;
                    }
                }
            }
            endOffset = Math.max(endOffset, batch.nextOffset());
        }
        if (changed) {
            image = delta.apply(MetadataProvenance.EMPTY);
            cache.setImage(image);
            Utils.sleep(Math.max(0, segment.toFile().lastModified() + APPLY_MS - System.currentTimeMillis()));
        }
    }

    static MemoryRecords read(Path segment) {
        try {
            return MemoryRecords.readableRecords(ByteBuffer.wrap(Files.exists(segment) ? Files.readAllBytes(segment) : new byte[0]));
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
