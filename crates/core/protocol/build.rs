//! Generates the wire messages from `schemas/*.schema`.
#![allow(clippy::disallowed_methods, reason = "a build script reads and writes files")]

use std::error::Error;
use std::fs;
use std::path::Path;

use ottla_codegen::schema::{self, Message};
use ottla_codegen::{emit, enums};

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

    let mut records = enums::metadata_records(&metadata);
    for (messages, name, topic) in [
        (offsets, "GroupRecord", "__consumer_offsets"),
        (transactions, "TransactionRecord", "__transaction_state"),
        (share, "ShareRecord", "__share_group_state"),
    ] {
        records += &enums::coordinator_records(&messages, name, topic);
    }
    fs::write(out.join("log_records.rs"), records)?;
    Ok(())
}
