// Evolves a schema with a reference in each format through KafkaJS's registry client. Another instance decodes the records.

import assert from "node:assert/strict";
import process from "node:process";
import { SchemaRegistry } from "@kafkajs/confluent-schema-registry";

const record = (name, fields) => JSON.stringify({ type: "record", name, namespace: "js", fields });
const object = ($id, properties) => JSON.stringify({ $id, type: "object", properties, additionalProperties: false });
const FORMATS = [
  ["AVRO", "js.Stop", record("Stop", [{ name: "name", type: "string" }]), ["int", "long", "string"],
    (type) => record("Trip", [{ name: "to", type: "Stop" }, { name: "seats", type }])],
  ["JSON", "urn:js:stop", object("urn:js:stop", { name: { type: "string" } }), ["integer", "number", "string"],
    (type) => object("urn:js:trip", { to: { $ref: "urn:js:stop" }, seats: { type } })],
  ["PROTOBUF", "stop.proto", 'syntax = "proto3"; package js; message Stop { string name = 1; }', ["int32", "uint32", "string"],
    (type) => `syntax = "proto3"; package js; import "stop.proto"; message Trip { Stop to = 1; ${type} seats = 2; }`],
];

for (const [type, name, stop, [first, wider, incompatible], trip] of FORMATS) {
  const [writer, reader] = [0, 1].map(() => new SchemaRegistry({ host: process.argv[2], retry: { retries: 0 } }));
  const references = [{ name, subject: `js-stop-${type}`, version: 1 }];
  const register = (seats) => writer.register({ type, schema: trip(seats), references }, { subject: `js-${type}` });
  await writer.register({ type, schema: stop }, { subject: references[0].subject });
  for (const seats of [first, wider]) {
    const [{ id }, value] = [await register(seats), { to: { name: "Brno" }, seats: 2 }];
    assert.equal(await reader.getLatestSchemaId(`js-${type}`), id);
    assert.equal(JSON.stringify(await reader.decode(await writer.encode(id, value))), JSON.stringify(value));
  }
  await assert.rejects(register(incompatible), /seats/);
}
