//! Generates the wire messages from `schemas/*.schema`.
#![allow(clippy::disallowed_methods, reason = "a build script reads and writes files")]

use std::error::Error;
use std::fs;
use std::path::Path;

use ottla_codegen::enums::{self, Names};
use ottla_codegen::schema::{self, Kind, Message};
use ottla_codegen::{emit, later};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=schemas");
    let out = std::env::var("OUT_DIR")?;
    let out = Path::new(&out);

    let mut all = Vec::new();
    let mut load = |file: &str| -> Result<Vec<Message>, Box<dyn Error>> {
        let messages = schema::parse(file, &fs::read_to_string(Path::new("schemas").join(file))?)
            .map_err(|error| error.to_string())?;
        all.extend(messages.clone());
        Ok(messages)
    };
    let rpc = load("rpc.schema")?;
    let metadata = load("metadata-log.schema")?;
    let offsets = load("consumer-offsets-log.schema")?;
    let transactions = load("transaction-state-log.schema")?;
    let share = load("share-group-state-log.schema")?;
    for file in [
        "headers-and-data.schema",
        "quorum-state.schema",
        "storage.schema",
        "remote-log-metadata.schema",
    ] {
        load(file)?;
    }

    fs::write(out.join("messages.rs"), emit::messages(&all))?;
    fs::write(out.join("every_message.rs"), emit::every_message(&all))?;
    fs::write(out.join("api_keys.rs"), enums::api_keys(&rpc))?;
    fs::write(out.join("released_api_keys.rs"), enums::released_api_keys(&rpc))?;
    fs::write(out.join("later_fields.rs"), later::storage(&all))?;

    let names = Names { released: "MetadataRecord", successor: "MetadataMessage" };
    let mut records = enums::metadata_records(&metadata, names);
    for (messages, released, successor, topic) in [
        (offsets, "ConsumerOffsets", "GroupRecord", "__consumer_offsets"),
        (transactions, "TransactionState", "TransactionRecord", "__transaction_state"),
        (share, "ShareGroupState", "ShareRecord", "__share_group_state"),
    ] {
        records += &enums::coordinator_records(&messages, Names { released, successor }, topic);
    }
    fs::write(out.join("log_records.rs"), records)?;

    let is_fetch = |message: &Message| message.key == Some(1);
    let grown: Vec<_> = rpc.into_iter().filter(is_fetch).map(grown_since_version_12).collect();
    all.extend(grown.clone());
    fs::write(out.join("later_fields_test.rs"), emit::messages(&grown) + &later::storage(&all))?;
    Ok(())
}

/// Copies a message for the unit tests, as if its structs had been released before version 12.
fn grown_since_version_12(mut message: Message) -> Message {
    let name = format!("Grown{}", message.name);
    for st in &mut message.structs {
        if st.name == message.name {
            st.name.clone_from(&name);
        }
        st.fields.iter_mut().for_each(|field| field.is_released &= field.versions.min < 12);
    }
    // A header belongs to no API.
    Message { name, kind: Kind::Header, ..message }
}
