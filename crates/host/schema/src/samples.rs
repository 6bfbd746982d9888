//! Schemas that use most of each format, and the properties that the tests and the fuzz target `schemas` check.
#![allow(clippy::unwrap_used, reason = "only tests and the fuzz target call this")]

use std::cell::Cell;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::{Form, Format, Origin, Policy, Schema, Sources};

const AVRO: &str = r#"{ "type" : "record" , "name" : "Trip" , "namespace" : "rail" , "aliases" : [ "old.Ride" ] , "fields" : [
  { "name" : "next" , "type" : [ "null" , "Trip" ] , "default" : null , "aliases" : [ "then" ] } ,
  { "name" : "fare" , "type" : "double" , "default" : 1e10 , "order" : "ignore" } , /* used before its definition */
  { "name" : "tags" , "type" : { "type" : "map" , "values" : "Class" } , "default" : { } } ,
  { "name" : "class" , "type" : { "type" : "enum" , "name" : "Class" , "symbols" : [ "A" , "B" ] , "default" : "A" } } ,
  { "name" : "ids" , "type" : { "type" : "array" , "items" : { "type" : "fixed" , "name" : "Id" , "namespace" : "" , "size" : 4 } } } ,
  { "name" : "day" , "doc" : "\u00e9\n" , "type" : { "x" : 0.5 , "type" : "int" , "logicalType" : "date" } } ] }"#;

const JSON: &str = r##"{ "$id" : "a/trip.json" , "type" : "object" , "required" : [ "next" ] , "additionalProperties" : false ,
  "properties" : { "next" : { "oneOf" : [ { "type" : "null" } , { "$ref" : "#" } , { "$ref" : "#/$defs/fare" } ] } ,
    "stops" : { "items" : [ { "enum" : [ 1.50 , "b" ] } , true ] , "maxItems" : 3 , "uniqueItems" : true } ,
    "name" : { "type" : [ "string" , "integer" ] , "pattern" : "^(?!a)" , "not" : { "const" : "b" } } } ,
  "patternProperties" : { "^n" : { "allOf" : [ { "$ref" : "../a/trip.json#f" } ] } } , "dependencies" : { "name" : [ "next" ] } ,
  "$defs" : { "fare" : { "$anchor" : "f" , "type" : "number" , "minimum" : 1e-7 , "multipleOf" : 0.25 } } }"##;

const PROTOBUF: &str = r#"syntax = "proto2" ; package rail ; import "google/protobuf/any.proto" ; option java_package = "r" ;
  message Trip { reserved 9 , 20 to 29 ; reserved "old" ; optional Trip next = 2 ; map < string , Class > tags = 1 ;
    required bytes id = 3 [ default = "\377\n" , deprecated = true ] ; repeated group Stop = 4 { optional double at = 1 [ default = -1.5e-3 ] ; }
    oneof payment { google.protobuf.Any card = 6 ; sint64 cash = 0x5 [ (unit).name = { a : [ 1 , { b : "c" } ] } ] ; }
    extensions 100 to max ; enum Class { A = 0 ; B = -1 ; } message Seat { } } // a comment
  extend Trip { optional Trip.Seat seat = 100 ; } service Desk { rpc Book ( stream Trip ) returns ( .rail.Trip ) ; }"#;

const SAMPLES: [(Format, &str); 3] =
    [(Format::Avro, AVRO), (Format::Json, JSON), (Format::Protobuf, PROTOBUF)];

/// Valid inputs for [`check`]. The tokens of the texts are separated by spaces.
pub fn seeds() -> Vec<Vec<u8>> {
    let descriptor =
        parse(Format::Protobuf, PROTOBUF).unwrap().print(Form::Serialized, &|| false).unwrap();
    let texts = SAMPLES.into_iter().map(|(_, text)| text.into()).chain(STANDARD.decode(descriptor));
    (0..).zip(texts).map(|(kind, text)| [vec![kind], text].concat()).collect()
}

/// Takes a byte for the format, then a text or a descriptor. Returns whether that is a valid schema, and then asserts
/// that printing it is stable and changes no verdict.
pub fn check(input: &[u8]) -> bool {
    let Some((kind, bytes)) = input.split_first() else { return false };
    let (format, sample, text) = match SAMPLES.get(usize::from(kind % 4)) {
        Some(&(format, sample)) => (format, sample, String::from_utf8_lossy(bytes).into_owned()),
        None => (Format::Protobuf, PROTOBUF, STANDARD.encode(bytes)),
    };
    let Ok(schema) = parse(format, &text) else { return false };
    let sample = parse(format, sample).unwrap();
    if format == Format::Protobuf {
        assert!(schema.print(Form::Serialized, &|| false).is_ok(), "{text}");
    }
    for form in [Form::Canonical, Form::Normalized] {
        let Ok(printed) = schema.print(form, &|| false) else { continue };
        let again = parse(format, &printed).map_err(|error| format!("{error}: {printed}")).unwrap();
        assert_eq!(again.print(form, &|| false).unwrap(), printed);
        assert_eq!(reads(&again, &schema), reads(&schema, &schema), "{text}");
        assert_eq!(reads(&again, &sample), reads(&schema, &sample), "{text}");
        assert_eq!(reads(&sample, &again), reads(&sample, &schema), "{text}");
    }
    true
}

fn parse(format: Format, text: &str) -> Result<Schema, crate::Error> {
    Schema::parse(format, Sources { text, references: &[], origin: Origin::New }, &clock())
}

fn reads(reader: &Schema, writer: &Schema) -> Option<bool> {
    Some(reader.check_reads(writer, Policy::Strict, &clock()).ok()?.is_none())
}

/// A clock that is late after a number of readings.
fn clock() -> impl Fn() -> bool {
    let readings = Cell::new(0);
    move || readings.replace(readings.get() + 1) > 10_000
}
