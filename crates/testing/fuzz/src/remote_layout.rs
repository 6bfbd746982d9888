//! The manifests, chunk indexes and custom metadata of remote segments, and all that a restore reads.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ottla_tiered::layout::{CustomMetadata, Manifest};
use ottla_tiered::restore::{Catalog, Chain, Examined, Expected, IndexedSegment, Inventory, Part};

/// The binary form of the chunk sizes 118, 130, 111 and 112.
const SIZES: &[u8] = b"\0\0\0\x04\0\0\0\x6f\x01\x07\x13\0\0\0\0\x70";
const FIXED: &str = r#""type":"fixed","transformedChunkSize":100,"finalTransformedChunkSize":50"#;
const ID: &str = "h0KrA4IyTFe6TxRYzEOC0Q";
/// A snapshot without producers, and one leader epoch.
const INDEXES: &[u8] = b"\0\x01\x48\x67\x4b\xc7\0\0\0\x000\n1\n0 0\n";
const DESCRIBED: &str = r#"{"version":"1","chunkIndex":{"type":"fixed","originalChunkSize":30,
    "originalFileSize":30,"transformedChunkSize":30,"finalTransformedChunkSize":30},"compression":false,
    "segmentIndexes":{"offset":{"position":0,"size":0},"timestamp":{"position":0,"size":0},"transaction":null,
    "producerSnapshot":{"position":0,"size":10},"leaderEpoch":{"position":10,"size":8}},
    "remoteLogSegmentMetadata":{"remoteLogSegmentId":{"topicIdPartition":{"topicId":"@",
    "topicPartition":{"topic":"t","partition":0}},"id":"@"},"startOffset":0,"endOffset":9,
    "maxTimestampMs":1,"brokerId":1,"eventTimestampMs":1,"segmentLeaderEpochs":{"0":0}}}"#;
/// Valid as each of a cluster's three objects.
const CATALOG: &str = r#"{"cluster_id":"c","transferred_topics":[],"time_ms":1,"metadata_offset":1,
    "next_producer_id":1,"deleted_topics":[],"topics":{"@":{"name":"t","partitions":1,"replication_factor":1,
    "leader_epoch":0,"settings":{"remote.storage.enable":"true"},"inherited":{}}},
    "partitions":{"@":{"0":{"leader_epoch":0,"log_start":2,"copied_end":12,"high_watermark":15}}},
    "coordinators":{"0":{"leader_epoch":0,"groups":{"g":{"@":{"0":5}}}}}}"#;

/// Reads the input as a manifest, as the chunk sizes within one, as custom metadata, and as each input of a restore.
pub fn remote_layout(data: &[u8]) {
    plan_restore(data, data, INDEXES);
    for indexes in [data, INDEXES] {
        plan_restore(data, DESCRIBED.replace('@', ID).as_bytes(), indexes);
    }
    check_manifest(data);
    check_manifest(&compressed_manifest(data));
    if let Some(custom) = CustomMetadata::decode(data) {
        let encoded = custom.encode(Default::default()).unwrap_or_default();
        assert_eq!(CustomMetadata::decode(&encoded), Some(custom));
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    vec![
        manifest(FIXED, false),
        compressed_manifest(SIZES),
        SIZES.to_vec(),
        INDEXES.to_vec(),
        DESCRIBED.replace('@', ID).into_bytes(),
        CATALOG.replace('@', ID).into_bytes(),
        format!("t-{ID}/0/{:020}-{ID}.log", 10).into_bytes(),
        b"\x03\x00\x02\xc8\x01\x01\x05\x05old/\x02\x02\x02k".to_vec(),
    ]
}

/// Plans a partition with one complete segment. `data` is a further key, the catalog and the segment's log.
fn plan_restore(data: &[u8], manifest: &[u8], indexes: &[u8]) {
    let (mut inventory, mut catalog) = (Inventory::default(), Catalog::default());
    inventory.add("", &String::from_utf8_lossy(data), 1, 0);
    for (suffix, bytes) in [("log", 30), ("indexes", 18), ("rsm-manifest", 1)] {
        inventory.add("", &format!("t-{ID}/0/{:020}-{ID}.{suffix}", 0), bytes, 0);
    }
    for name in ["identity", "topics-1", "offsets-1"] {
        inventory.add("", &format!("ottla-clusters/{ID}/{name}.json"), 1, 0);
    }
    inventory.cluster_objects.iter().for_each(|object| drop(catalog.add(object, data)));
    for topic in catalog.topics(&inventory) {
        let (mut all, mut head) = (Vec::new(), None);
        for stored in inventory.segments(topic.id, 0) {
            let (examined, contents) =
                Examined::new(stored, stored.size(Part::Manifest).map(|_| manifest));
            if let Some(contents) = contents {
                drop(
                    contents
                        .manifest
                        .log_check(&contents.segment)
                        .feed(Bytes::copy_from_slice(data)),
                );
                head = contents.head(&Bytes::copy_from_slice(indexes)).ok();
                let indexed = IndexedSegment::new(contents, &Bytes::copy_from_slice(indexes));
                drop(indexed.scan(indexed.tail(0..3)).feed(Bytes::copy_from_slice(data)));
            }
            all.push(examined);
        }
        let expected = Expected::of(&topic, 0, &all);
        let chain = Chain::plan(all, head, &expected);
        assert!(
            (0..=chain.offsets.end).contains(&chain.offsets.start) && topic.partition_count() > 0
        );
        assert_eq!(chain.head.is_none(), chain.segments.is_empty());
    }
}

fn check_manifest(json: &[u8]) {
    let Ok(Manifest { chunks, .. }) = Manifest::parse(json) else { return };
    let size = chunks.file_bytes();
    for position in [0, size / 2, size.saturating_sub(1)].into_iter().filter(|at| *at < size) {
        let extent = chunks.extent(position..position + 1);
        assert!(extent.contains(&position) && extent.end <= size);
        let stored = chunks.stored_range(&extent);
        assert!(stored.start < stored.end);
        if stored.end - stored.start < 4096 && extent.len() < 1 << 20 {
            let bytes = Bytes::from(vec![0; (stored.end - stored.start) as usize]);
            assert_eq!(chunks.restore(&extent, bytes).is_err(), chunks.is_compressed());
        }
    }
}

/// Wraps `sizes` in a zstd frame of one raw block, so that mutations reach the codec behind the compression.
fn compressed_manifest(sizes: &[u8]) -> Vec<u8> {
    let sizes = &sizes[..sizes.len().min(255)];
    let block_header = (((sizes.len() as u32) << 3) | 1).to_le_bytes();
    let mut frame = vec![0x28, 0xb5, 0x2f, 0xfd, 0x20, sizes.len() as u8];
    frame.extend_from_slice(&block_header[..3]);
    frame.extend_from_slice(sizes);
    let text = STANDARD.encode(frame);
    manifest(&format!(r#""type":"variable","transformedChunks":"{text}""#), true)
}

fn manifest(chunks: &str, compression: bool) -> Vec<u8> {
    let range = r#"{"position":0,"size":8}"#;
    let json = format!(
        r#"{{"version":"1","chunkIndex":{{{chunks},"originalChunkSize":100,"originalFileSize":350}},
        "segmentIndexes":{{"offset":{range},"timestamp":{range},"producerSnapshot":{range},
        "leaderEpoch":{range},"transaction":null}},"compression":{compression}}}"#
    );
    json.into_bytes()
}
