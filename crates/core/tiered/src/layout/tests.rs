use std::sync::Arc;

use bytes::Bytes;
use ottla_config::CustomMetadataFields;
use ottla_locks::Mutex;
use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::records::{BatchBuilder, BatchOptions, Compression, crc32_append};
use ottla_storage::SegmentIndexes;
use ottla_testkit::Rng;

use super::chunks::{decode_sizes, encode_sizes};
use super::verify::Verifier;
use super::{CustomMetadata, IndexKind, Layout, Manifest, ManifestError, Source};
use crate::test_store::TestStore;
use crate::{ObjectStore, RemoteSegment, StoreError, StoreErrorKind, fixtures};

/// A manifest that the plug-in 1.0.0 wrote.
const PLUGIN_MANIFEST: &str = concat!(
    r#"{"version":"1","chunkIndex":{"type":"fixed","originalChunkSize":262144,"#,
    r#""originalFileSize":1000720,"transformedChunkSize":262144,"finalTransformedChunkSize":214288},"#,
    r#""segmentIndexes":{"offset":{"position":0,"size":72},"timestamp":{"position":72,"size":108},"#,
    r#""producerSnapshot":{"position":180,"size":56},"leaderEpoch":{"position":236,"size":8},"#,
    r#""transaction":null},"compression":false,"remoteLogSegmentMetadata":{"remoteLogSegmentId":"#,
    r#"{"topicIdPartition":{"topicId":"h0KrA4IyTFe6TxRYzEOC0Q","topicPartition":{"topic":"u","#,
    r#""partition":0}},"id":"7uJZTb8uRHuf42DItk0FAw"},"startOffset":0,"endOffset":9,"#,
    r#""maxTimestampMs":1798186593916,"brokerId":1,"eventTimestampMs":1798186594384,"#,
    r#""segmentLeaderEpochs":{"0":0},"txnIdxEmpty":true}}"#,
);

fn plugin_segment() -> RemoteSegment {
    let mut segment = fixtures::segment(0, 9, &[(0, 0)]);
    segment.topic = "u".into();
    segment.partition.topic_id = "h0KrA4IyTFe6TxRYzEOC0Q".parse().unwrap();
    segment.id = "7uJZTb8uRHuf42DItk0FAw".parse().unwrap();
    segment.max_timestamp = Timestamp(1_798_186_593_916);
    segment.event_time = Timestamp(1_798_186_594_384);
    segment
}

fn layout(compression: bool, compression_heuristic: bool) -> Layout {
    Layout {
        prefix: "p/".to_owned(),
        chunk_bytes: 100,
        compression,
        compression_heuristic,
        custom_metadata: CustomMetadataFields::default(),
    }
}

/// Returns ten batches with the offsets 0 to 9.
fn batches(compression: Compression) -> Vec<u8> {
    let batch = |offset| {
        let options =
            BatchOptions { base_offset: Offset(offset), compression, ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        builder.append(Timestamp(offset), None, Some(&[7; 90])).unwrap();
        builder.build().unwrap()
    };
    (0..10).flat_map(batch).collect()
}

/// Uploads `file`, and returns the result and the objects in upload order.
fn upload(
    layout: &Layout,
    file: &[u8],
    is_cancelled: bool,
) -> (Result<Option<Bytes>, StoreError>, Vec<Bytes>) {
    let segment = Arc::new(RemoteSegment { size_bytes: file.len() as u32, ..plugin_segment() });
    let file = file.to_vec();
    let source = Source {
        segment: Arc::clone(&segment),
        read_at: Box::new(
            move |at: u32, len: u32| Ok(file[at as usize..][..len as usize].to_vec()),
        ),
        indexes: SegmentIndexes {
            offset: Bytes::new(),
            time: Bytes::from_static(b"time"),
            producer_snapshot: Bytes::from_static(b"snapshot"),
            leader_epochs: Bytes::from_static(b"epochs"),
            transactions: Some(Bytes::from_static(b"aborts")),
        },
        is_cancelled: Arc::new(move || is_cancelled),
    };
    let store = Arc::new(TestStore::default());
    let shared: Arc<dyn ObjectStore> = Arc::<TestStore>::clone(&store);
    let result = Arc::new(Mutex::new(None));
    let slot = Arc::clone(&result);
    layout.upload(&shared, source, Arc::default(), Box::new(move |done| *slot.lock() = Some(done)));
    store.run_all();
    let objects = store.objects.lock();
    let found = layout.keys(&segment).iter().filter_map(|key| objects.get(key).cloned()).collect();
    let result = result.lock().take().unwrap();
    (result, found)
}

#[test]
fn a_manifest_of_the_plug_in_is_reproduced_exactly() {
    let manifest = Manifest::parse(PLUGIN_MANIFEST.as_bytes()).unwrap();
    assert_eq!(manifest.index_range(IndexKind::Time), 72..180);
    assert!(manifest.index_range(IndexKind::Transactions).is_empty());
    let json = manifest.to_json(&plugin_segment()).unwrap();
    assert_eq!(String::from_utf8(json).unwrap(), PLUGIN_MANIFEST);
}

#[test]
fn unusable_manifests_are_rejected() {
    let parse =
        |from: &str, to: &str| Manifest::parse(PLUGIN_MANIFEST.replace(from, to).as_bytes());
    let encrypted = r#""encryption":{"dataKey":"k:AA==","aad":"AA=="},"compression""#;
    assert_eq!(parse(r#""compression""#, encrypted), Err(ManifestError::Encrypted));
    assert_eq!(parse(r#""1""#, r#""2""#), Err(ManifestError::Version("2".to_owned())));
    let invalid = [
        (r#""originalChunkSize":262144"#, r#""originalChunkSize":0"#),
        ("214288", "214289"),
        ("false", "true"),
        (r#""transaction""#, r#""transactiom""#),
        (r#""size":72"#, r#""size":2000000000"#),
    ];
    for (from, to) in invalid {
        assert!(matches!(parse(from, to), Err(ManifestError::Invalid(_))), "{to}");
    }
}

#[test]
fn chunk_sizes_match_the_plug_in() {
    let vectors = [
        ("KLUv/SAQgQAAAAAABAAAAG8BBxMAAAAAcA==", vec![118, 130, 111, 112]),
        ("KLUv/SAPeQAAAAAAAwAAAAoBAAoAAAAe", vec![10, 20, 30]),
    ];
    for (text, sizes) in vectors {
        assert_eq!(decode_sizes(text).unwrap(), sizes);
        assert_eq!(encode_sizes(&sizes).unwrap(), text);
    }
}

#[test]
fn chunk_sizes_of_every_count_and_width_round_trip() {
    let mut rng = Rng::new(39);
    for round in 0..500_u64 {
        let bound = 1 << (round % 32);
        let sizes: Vec<u32> = (0..round % 7).map(|_| rng.below(bound) as u32).collect();
        assert_eq!(decode_sizes(&encode_sizes(&sizes).unwrap()).unwrap(), sizes);
    }
}

#[test]
fn a_damaged_manifest_is_rejected_or_stays_within_the_file() {
    let (_, objects) = upload(&layout(true, false), &batches(Compression::None), false);
    let mut rng = Rng::new(39);
    for _ in 0..5000 {
        let mut json = objects[2].to_vec();
        let at = rng.below(json.len() as u64) as usize;
        json[at] = *rng.pick(b"0159AZaz/+-\",");
        if let Ok(Manifest { chunks, .. }) = Manifest::parse(&json) {
            let extent = chunks.extent(150..u32::MAX);
            assert_eq!(extent.end, chunks.file_bytes());
            let stored = chunks.stored_range(&extent);
            assert!(stored.start <= stored.end);
        }
    }
}

#[test]
fn custom_metadata_has_the_tagged_format_and_overrides_the_keys() {
    let custom = CustomMetadata {
        remote_size: Some(100),
        prefix: Some("old/".to_owned()),
        path: Some("k".to_owned()),
    };
    let bytes = custom.encode(Default::default()).unwrap();
    assert_eq!(bytes.to_vec(), b"\x03\x00\x02\xc8\x01\x01\x05\x05old/\x02\x02\x02k");
    assert_eq!(CustomMetadata::decode(&bytes), Some(custom));
    assert!((1..bytes.len()).all(|len| CustomMetadata::decode(&bytes[..len]).is_none()));
    assert_eq!(CustomMetadata::default().encode(Default::default()), None);

    let layout = layout(false, false);
    assert_eq!(
        layout.keys(&plugin_segment())[0],
        "p/u-h0KrA4IyTFe6TxRYzEOC0Q/0/00000000000000000000-7uJZTb8uRHuf42DItk0FAw.log"
    );
    let moved = RemoteSegment { custom_metadata: Some(bytes), ..plugin_segment() };
    assert_eq!(layout.keys(&moved), ["old/k.log", "old/k.indexes", "old/k.rsm-manifest"]);
}

#[test]
fn every_range_of_an_upload_can_be_restored() {
    let rows = [
        (layout(false, false), batches(Compression::None), false),
        (layout(true, false), batches(Compression::Gzip), true),
        (layout(true, true), batches(Compression::None), true),
        (layout(true, true), batches(Compression::Gzip), false),
        (layout(true, false), Vec::new(), false),
    ];
    for (row, (mut layout, file, is_compressed)) in rows.into_iter().enumerate() {
        layout.custom_metadata.remote_size = true;
        let (result, objects) = upload(&layout, &file, false);
        let custom = CustomMetadata::decode(&result.unwrap().unwrap()).unwrap();
        assert_eq!(custom.remote_size, Some(objects.iter().map(|it| it.len() as i64).sum::<i64>()));
        assert_eq!(objects[1], "timesnapshotepochsaborts");
        let manifest = Manifest::parse(&objects[2]).unwrap();
        assert_eq!(manifest.index_range(IndexKind::Transactions), 18..24);
        assert_eq!(manifest.chunks.is_compressed(), is_compressed, "row {row}");
        if is_compressed {
            let declared = zstd::zstd_safe::get_frame_content_size(&objects[0]).ok().flatten();
            assert_eq!(declared, Some(100), "row {row}");
        }
        for start in (0..file.len() as u32).step_by(37) {
            let extent = manifest.chunks.extent(start..start + 120);
            let range = manifest.chunks.stored_range(&extent);
            let stored = objects[0].slice(range.start as usize..range.end as usize);
            assert!(manifest.chunks.restore(&extent, stored.slice(1..)).is_err());
            let restored = manifest.chunks.restore(&extent, stored).unwrap();
            assert_eq!(restored, file[extent.start as usize..extent.end as usize], "row {row}");
        }
    }
}

#[test]
fn a_corrupt_or_cancelled_upload_leaves_no_object() {
    let file = batches(Compression::None);
    let flipped = |at: usize| {
        let mut file = file.clone();
        file[at] ^= 0x40;
        file
    };
    let rows = [
        (flipped(100), false),
        (flipped(7), false),
        (file[..file.len() - 1].to_vec(), false),
        ([file.as_slice(), &[0; 5]].concat(), false),
        (file.clone(), true),
    ];
    for (row, (file, is_cancelled)) in rows.into_iter().enumerate() {
        let (result, objects) = upload(&layout(false, false), &file, is_cancelled);
        assert_eq!(result.unwrap_err().kind, StoreErrorKind::Body, "row {row}");
        assert!(objects.is_empty(), "row {row}");
    }
}

#[test]
fn batches_and_old_messages_are_verified_across_pieces() {
    let body = [0, 0, 255, 255, 255, 255, 255, 255, 255, 255];
    let mut file = batches(Compression::None);
    file.extend(10_i64.to_be_bytes());
    file.extend(14_i32.to_be_bytes());
    file.extend(crc32_append(0, &body).to_be_bytes());
    file.extend(body);
    let segment =
        RemoteSegment { size_bytes: file.len() as u32, end: Offset(10), ..plugin_segment() };
    let verify = |file: &[u8], piece_bytes: usize| {
        let mut verifier = Verifier::new(&segment);
        file.chunks(piece_bytes).try_for_each(|piece| verifier.feed(piece))?;
        verifier.finish()
    };
    for piece_bytes in 1..200 {
        assert_eq!(verify(&file, piece_bytes), Ok(()));
    }
    *file.last_mut().unwrap() = 0;
    assert!(verify(&file, 7).unwrap_err().contains("CRC"));
}
