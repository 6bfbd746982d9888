//! The console's limits, on a node with 512 MiB of memory.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

use ottla_protocol::codec::Records;
use ottla_protocol::ids::{Offset, Timestamp};
use ottla_protocol::messages::ProduceRequest;
use ottla_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::records::{BatchBuilder, BatchOptions, Compression, Record, RecordHeader};
use serde_json::{Value, json};

use super::{AUTHORIZER, Node, RECORDS, status};
use crate::support::{OTTLA, call_at};

const SEARCH: &str = "/api/v1/topics/orders/messages/search";

fn small_node(name: &str, settings: &[&str]) -> Node {
    let mut command = Command::new("sh");
    command.args(["-c", r#"ulimit -d 524288; exec "$0" "$@""#, OTTLA]);
    Node::start_as(command, name, settings)
}

/// Appends a compressed record to `orders`.
fn produce(node: &Node, value: &[u8], headers: Vec<RecordHeader<'_>>) {
    let mut batch =
        BatchBuilder::new(BatchOptions { compression: Compression::Zstd, ..Default::default() });
    let (offset, timestamp) = (Offset::ZERO, Timestamp(-1));
    batch
        .append_record(&Record { offset, timestamp, key: None, value: Some(value.into()), headers })
        .unwrap();
    let records = Some(Records::Bytes(batch.build().unwrap().into()));
    let partition_data = vec![PartitionProduceData { records, ..Default::default() }];
    let topic_data =
        vec![TopicProduceData { name: "orders".into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
    assert_eq!(
        call_at(&node.broker, 9, &request).responses[0].partition_responses[0].error_code,
        0
    );
}

fn body(response: &str) -> Value {
    assert_eq!(status(response), 200, "{response}");
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

#[test]
fn a_body_is_authorized_before_it_is_parsed() {
    let node =
        small_node("unauthorized-body", &[AUTHORIZER, "ottla.admin.token.principal=User:guest"]);
    let session = node.log_in(&node.token());
    for path in [SEARCH, RECORDS] {
        for (headers, want) in [("", 401), (&*session, 403)] {
            let response =
                node.send(&format!("POST {path} HTTP/1.1"), headers, &"x".repeat(2_000_000));
            assert_eq!(status(&response), want, "{path}: {response}");
        }
    }
    assert!(node.log().contains("User:guest at 127.0.0.1 is not allowed to write a record"));
}

#[test]
fn oversized_input_is_rejected_and_a_large_record_is_not() {
    let node = small_node("oversized-input", &[]);
    let session = node.log_in(&node.token());
    let (list, text) = (vec![""; 60_000], "x".repeat(100_000));
    let parameters = format!("{SEARCH}?{}", "a&".repeat(200));
    for (path, request, want, reason) in [
        (SEARCH, json!({"search": text}), 400, "the limit is 65536"),
        (SEARCH, json!({"search": list}), 413, "50000 JSON values"),
        (SEARCH, json!({"limit": text}), 400, "expected a number"),
        (&parameters, json!({}), 400, "100 parameters"),
        (RECORDS, json!({"headers": vec![["", ""]; 60_000]}), 413, "50000 JSON values"),
        ("/api/v1/acls", json!({"operations": list}), 413, "50000 JSON values"),
        ("/api/v1/topics", json!({"name": text.repeat(6)}), 413, "524288 bytes"),
        ("/api/v1/session", json!({"user": text}), 413, "65536 bytes"),
        (RECORDS, json!({"value": "\",[{".repeat(250_000)}), 200, "written"),
    ] {
        let response = node.post(path, &session, &request);
        assert_eq!(status(&response), want, "{path}: {response:.300}");
        assert!(response.contains(reason) && response.len() < 10_000, "{path}: {response:.300}");
    }
    let page = body(&node.get(&format!("{RECORDS}?whole=true&limit=1"), ""));
    assert!(page["records"][0]["value"]["text"] == "\",[{".repeat(250_000));
}

#[test]
fn slow_downloads_neither_end_each_other_nor_block_a_complete_one() {
    let node = small_node("downloads", &[]);
    (0..50).for_each(|_| produce(&node, &vec![b'x'; 200_000], Vec::new()));
    let path = format!("{RECORDS}?export=jsonl&limit=1000");
    let start = |_| {
        let mut stream = TcpStream::connect(&node.admin).unwrap();
        write!(
            stream,
            "GET {path}&from=start HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
        )
        .unwrap();
        stream.peek(&mut [0]).unwrap();
        stream
    };
    let slow: Vec<_> = (0..12).map(start).collect();
    let (mut offsets, mut cursor) = (Vec::new(), Some(String::new()));
    while let Some(before) = cursor {
        let page = body(&node.get(&format!("{path}&before={before}"), ""));
        for line in page["lines"].as_array().unwrap() {
            let line: Value = serde_json::from_str(line.as_str().unwrap()).unwrap();
            offsets.push(line["offset"].as_i64().unwrap());
        }
        cursor = page["older"].as_str().map(str::to_owned);
    }
    assert_eq!(offsets, (0..=50).rev().collect::<Vec<_>>());
    for mut stream in slow {
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(status(&response) == 200 && response.ends_with("]}\n"), "a response is truncated");
    }
}

#[test]
fn a_record_that_grows_as_json_is_truncated_or_named() {
    let node = small_node("growing-record", &[]);
    let zeros = vec![0; 30_000];
    produce(
        &node,
        b"v",
        vec![RecordHeader { key: b"k"[..].into(), value: Some(zeros[..].into()) }; 1000],
    );
    let response = node.get(&format!("{RECORDS}?whole=true&limit=1"), "");
    assert!((1..16 << 20).contains(&response.len()), "{} bytes", response.len());
    assert_eq!(body(&response)["records"][0]["headers"][999]["value"]["truncated"], true);
    for format in ["jsonl", "csv"] {
        let page = body(&node.get(&format!("{RECORDS}?from=offset:1&export={format}"), ""));
        assert_eq!(page["records"][0]["too_large_until"], 1, "{format}");
    }
}

/// Starts a schema registry that responds with each of `schemas` in turn. Returns its setting.
fn registry(schemas: Vec<Value>) -> String {
    let socket = TcpListener::bind("127.0.0.1:0").unwrap();
    let setting = format!("ottla.schema.registry.url=http://{}", socket.local_addr().unwrap());
    std::thread::spawn(move || {
        // Each lookup first lists the contexts.
        for schema in schemas.into_iter().flat_map(|schema| [json!(["."]), schema]) {
            let (text, (mut stream, _)) = (schema.to_string(), socket.accept().unwrap());
            BufReader::new(&stream).lines().map(Result::unwrap).find(String::is_empty).unwrap();
            write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{text}").unwrap();
        }
    });
    setting
}

#[test]
fn a_schema_that_grows_when_parsed_is_rejected_and_a_wide_one_is_not() {
    let schemas = ["com.example".to_owned(), "n".repeat(200_000)].map(|namespace| {
        let field = |n| json!({"name": format!("f{n}"), "type": {"type": "fixed", "name": format!("T{n}"), "size": 0}});
        let fields: Vec<_> = (0..5000).map(field).collect();
        let avro = json!({"type": "record", "name": "R", "namespace": namespace, "fields": fields});
        let fields: Vec<_> = (1..5000).map(|n| format!("int32 f{n} = {n};")).collect();
        let protobuf = format!("syntax = \"proto3\"; package {namespace}; message M {{ {} }}", fields.join("\n"));
        [json!({"schemaType": "PROTOBUF", "schema": protobuf}), json!({"schema": avro.to_string()})]
    });
    // This package name is valid, but each field's resolved type repeats it.
    let (package, mut schemas) = ("n".repeat(1000), schemas.concat());
    let fields: Vec<_> = (1..10_000).map(|n| format!("M f{n} = {n};")).collect();
    let protobuf =
        format!("syntax = \"proto3\"; package {package}; message M {{ {} }}", fields.join("\n"));
    schemas.push(json!({"schemaType": "PROTOBUF", "schema": protobuf}));
    let node = small_node("growing-schema", &[&registry(schemas)]);
    for (record, want) in [
        (&[0, 0, 0, 0, 1, 0][..], r#""encoding":"protobuf""#),
        (&[0, 0, 0, 0, 2], r#""encoding":"avro""#),
        (&[0, 0, 0, 0, 3, 0], "expected a name"),
        (&[0, 0, 0, 0, 4], "longer than 4096 bytes"),
        (&[0, 0, 0, 0, 5, 0], "more than 32 MiB of memory"),
    ] {
        produce(&node, record, Vec::new());
        let response = node.get(&format!("{RECORDS}?from=offset:{}", record[4]), "");
        assert!(response.contains(want), "{record:?}: {response:.600}");
    }
}
