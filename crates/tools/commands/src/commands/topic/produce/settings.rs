//! Combines the options and properties of `topic produce`.

use ottla_protocol::records::Compression;

use super::{Args, Input};
use crate::client::Cluster;
use crate::client::produce::{Partitioner, ProducerConfig, ProducerSettings};
use crate::commands::topic::properties::{PropertyArgs, agreed};
use crate::failure::{Failure, Outcome, print_error};
use crate::io::line_reader::Reader;

pub(super) fn producer(
    args: &Args,
    given: &mut PropertyArgs,
) -> Outcome<(ProducerConfig, ProducerSettings)> {
    let (acks, codec) =
        (args.acks.map(|acks| acks as i16), args.compression.map(Compression::from));
    given.set_default("acks", &acks.unwrap_or(-1).to_string());
    given.set_default("compression.type", codec.unwrap_or(Compression::None).name());
    let (config, mut settings) = given.values().producer()?;
    agreed("--acks and the property acks", acks, Some(config.acks))?;
    agreed("--compression and compression.type", codec, Some(config.compression))?;
    let partitioner = args.partition_by_key.then_some(Partitioner::KeyHash);
    agreed("--partition-by-key and the partitioner", partitioner, Some(settings.partitioner))?;
    settings.keeps_offsets = args.print_offsets;
    if args.print_offsets && config.acks == 0 {
        return Err(usage("--print-offsets requires acknowledgements; use --acks 1 or all"));
    }
    Ok((config, settings))
}

/// Checks the options that describe the input. Returns the console producer's reader if a property configures it.
pub(super) fn reader(args: &Args, given: &mut PropertyArgs) -> Outcome<Option<Reader>> {
    let pairs = given.take_format(Reader::FLAGS, Reader::TEXTS)?;
    let get = |name| pairs.as_ref().and_then(|pairs| pairs.get(name));
    let parses_key = get("parse.key") == Some("true");
    let has_own_format = args.input == Input::Json || args.key_separator.is_some();
    if pairs.is_some() && has_own_format {
        return Err(usage("reader properties cannot be combined with -i json or --key-separator"));
    }
    if parses_key && args.key.is_some() {
        return Err(usage("parse.key=true cannot be combined with --key"));
    }
    if args.tombstone && !(parses_key || has_own_format || args.key.is_some()) {
        return Err(usage("--tombstone requires a key; pass --key or --key-separator"));
    }
    if args.tombstone && args.key.is_some() && args.values.iter().any(|value| !value.is_empty()) {
        return Err(usage("a tombstone has no value; remove the value or --tombstone"));
    }
    for (prefix, flag) in [("key.", "parse.key"), ("headers.", "parse.headers")] {
        let unused =
            Reader::TEXTS.iter().find(|name| name.starts_with(prefix) && get(name).is_some());
        if let Some(name) = unused
            && get(flag) != Some("true")
        {
            print_error(format_args!(
                "ottla: warning: the property {name} has no effect without {flag}=true"
            ));
        }
    }
    if args.input == Input::Json && args.key_separator.is_some() {
        print_error("ottla: warning: --key-separator has no effect with -i json");
    }
    pairs.as_ref().map(Reader::new).transpose()
}

/// Fails if the topic is compacted, or may be. No record names its partitioner, so a tombstone could miss its key.
pub(super) async fn check_tombstone_target(topic: &str, cluster: &Cluster) -> Outcome {
    if cluster.is_compacted(topic).await == Some(false) {
        return Ok(());
    }
    Err(usage(&format!(
        "a tombstone deletes its key only in the same partition, and the clients partition keys differently; pass \
         the key's partition of {topic} with -p, or --partition-by-key if Java's partitioner or this command wrote it"
    )))
}

fn usage(text: &str) -> Failure {
    Failure::Usage(text.to_owned())
}
