//! Combines the options and properties of `topic produce`.

use ottla_protocol::records::Compression;

use super::{Args, Input};
use crate::client::produce::{ProducerConfig, ProducerSettings};
use crate::commands::topic::properties::{PropertyArgs, agreed};
use crate::failure::{Failure, Outcome, print_error};
use crate::io::line_reader::Reader;

pub(super) fn producer(
    args: &Args,
    given: &mut PropertyArgs,
) -> Outcome<(ProducerConfig, ProducerSettings)> {
    let acks = given.choice("acks", &[("all", -1), ("-1", -1), ("1", 1), ("0", 0)])?;
    let acks = agreed("--acks and the property acks", args.acks.map(|acks| acks as i16), acks)?
        .unwrap_or(-1);
    let codec =
        given.choice("compression.type", &Compression::ALL.map(|codec| (codec.name(), codec)))?;
    let option = args.compression.map(Compression::from);
    let compression =
        agreed("--compression and compression.type", option, codec)?.unwrap_or(Compression::None);
    let mut settings = ProducerSettings::default();
    settings.keeps_offsets = args.print_offsets;
    settings.batch_bytes = given.number("batch.size")?;
    settings.delivery_timeout = given.millis("delivery.timeout.ms")?;
    given.set_number("max.request.size", &mut settings.request_bytes_max)?;
    given.set_number("retries", &mut settings.retries_max)?;
    given.set_millis("retry.backoff.ms", &mut settings.retry_pause)?;
    given.set_millis("metadata.max.age.ms", &mut settings.metadata_age_max)?;
    let allows_idempotence = acks == -1 && settings.retries_max > 0;
    settings.is_idempotent = given.flag("enable.idempotence")?.unwrap_or(allows_idempotence);
    if settings.is_idempotent && !allows_idempotence {
        return Err(usage("enable.idempotence=true requires acks=all and retries above 0"));
    }
    if args.print_offsets && acks == 0 {
        return Err(usage("--print-offsets requires acknowledgements; use --acks 1 or all"));
    }
    Ok((ProducerConfig { compression, acks }, settings))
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
        if let Some(name) = unused.filter(|_| get(flag) != Some("true")) {
            print_error(format_args!(
                "ottla: warning: the property {name} has no effect without {flag}=true"
            ));
        }
    }
    if args.input == Input::Json && !args.values.is_empty() {
        print_error("ottla: warning: -i json has no effect on values that are arguments");
    } else if args.input == Input::Json && args.key_separator.is_some() {
        print_error("ottla: warning: --key-separator has no effect with -i json");
    }
    pairs.as_ref().map(Reader::new).transpose()
}

fn usage(text: &str) -> Failure {
    Failure::Usage(text.to_owned())
}
