//! The manifests, chunk indexes and custom metadata of remote segments.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ottla_tiered::layout::{CustomMetadata, Manifest};

/// The binary form of the chunk sizes 118, 130, 111 and 112.
const SIZES: &[u8] = b"\0\0\0\x04\0\0\0\x6f\x01\x07\x13\0\0\0\0\x70";
const FIXED: &str = r#""type":"fixed","transformedChunkSize":100,"finalTransformedChunkSize":50"#;

/// Reads the input as a manifest, as the chunk sizes within one, and as custom metadata.
pub fn remote_layout(data: &[u8]) {
    check_manifest(data);
    check_manifest(&compressed_manifest(data));
    if let Some(custom) = CustomMetadata::decode(data) {
        let encoded = custom.encode().unwrap_or_default();
        assert_eq!(CustomMetadata::decode(&encoded), Some(custom));
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    vec![
        manifest(FIXED, false),
        compressed_manifest(SIZES),
        SIZES.to_vec(),
        b"\x03\x00\x02\xc8\x01\x01\x05\x05old/\x02\x02\x02k".to_vec(),
    ]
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
