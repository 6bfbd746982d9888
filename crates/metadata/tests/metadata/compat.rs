//! Uses the crate as a program does that knows only the released commands and records.

use ottla_metadata::batch::{BATCH_BYTES_MAX, BatchPlace, decode_batch, encode_batches};
use ottla_metadata::features::MetadataVersion;
use ottla_metadata::snapshot::{image_records, read_image, write_image};
use ottla_metadata::{Command, CommandContext, Controller, Image, Loader, Response, SplitMix64};
use ottla_protocol::frame::{RequestFrame, encode_response};
use ottla_protocol::ids::{LeaderEpoch, Monotonic, Now, Offset, Timestamp};
use ottla_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_protocol::records::batches;

const LOG: &[u8] = include_bytes!("../../testdata/single-node-4.4.0.log");

#[test]
fn a_log_of_kafka_loads_and_survives_a_snapshot() {
    let mut loader = Loader::default();
    for batch in batches(LOG) {
        let (at, records) = decode_batch(&batch.unwrap()).unwrap();
        loader.apply_batch(at, &records).unwrap();
    }
    let image = loader.image();
    assert!(!image.difference(&Image::default()).topics.is_empty());
    let records = image_records(image);
    assert_eq!(write_image(image, |first| Err(Box::new(first))), Err(records[0].clone().into()));
    let restored = read_image(image.provenance(), records.iter().map(|one| &one.record)).unwrap();
    assert_eq!(&restored, image);
}

#[test]
fn a_controller_writes_the_bootstrap_records_of_its_config() {
    let mut controller = Controller::new(ottla_fixtures::controller::config(), Image::default());
    controller.load_snapshot(Image::default());
    let now = Now { monotonic: Monotonic(0), wall: Timestamp(0) };
    controller.activate(now);
    let mut ctx = CommandContext {
        now,
        next_offset: Offset(0),
        random: &mut SplitMix64(1),
        principal: "User:ANONYMOUS",
        client_host: "",
        mutations: None,
    };
    let outcome = controller.handle(Command::Activate, &mut ctx).unwrap();
    assert_eq!(outcome.response, Response::Done);

    let place = BatchPlace { base: Offset(0), epoch: LeaderEpoch(1), timestamp: now.wall };
    let encoded = encode_batches(&outcome.records, place, BATCH_BYTES_MAX).unwrap();
    let (at, records) = decode_batch(&batches(&encoded[0].bytes).next().unwrap().unwrap()).unwrap();
    controller.replay(at, &records).unwrap();
    let image = controller.commit(at.offset.plus(1)).unwrap();
    assert_eq!(image.metadata_version(), MetadataVersion::LATEST);
    assert_eq!(
        controller.due(Now { monotonic: controller.next_deadline(), ..now }),
        [Command::NoOp]
    );
}

#[test]
fn a_command_travels_to_a_remote_controller() {
    let from = (&"1".into(), MetadataVersion::LATEST);
    assert!(Command::NoOp.to_request(from).is_none());
    let request = UnregisterBrokerRequest { broker_id: 7, ..Default::default() };
    let sent = Command::from(request.clone()).to_request(from).unwrap().unwrap();
    let frame = RequestFrame::parse(sent.frame.slice(4..)).unwrap();
    let response = UnregisterBrokerResponse { throttle_time_ms: 3, ..Default::default() };
    let bytes = encode_response(frame.key, sent.version, 0, &response).unwrap().bytes;
    assert_eq!(frame.decode(), Ok(request));
    assert_eq!((sent.decode)(bytes.slice(4..), sent.version), Ok(response.into()));
}
