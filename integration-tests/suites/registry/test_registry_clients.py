"""The schema registry with Confluent's Python serializers, franz-go and KafkaJS, and beside Apache Avro's Java checker."""

import datetime
import importlib
import json
import os
import random
import subprocess
import sys
from collections import Counter
from decimal import Decimal

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

from harness import install
from harness.schemas.avro_pairs import Generator
from harness.schemas.registry import RegistryBroker

pytestmark = [pytest.mark.tier("system"), pytest.mark.needs("schema-clients")]

CLIENTS = install.CACHE / "schemas"
PAIRS = int(os.environ.get("AVRO_PAIRS", "1500"))
STOP = {"name": "Brno"}


def client(broker):
    """A client with an empty cache."""
    return SchemaRegistryClient({"url": broker.url})


def exchange(broker, written, deserializer, schema="trips-value"):
    """Produces the values, lets the CLI decode the last one and produce it again, and returns what the deserializer reads."""
    broker.cli("topic", "create", "trips")
    producer = Producer({"bootstrap.servers": broker.address})
    for serializer, value in written:
        context = SerializationContext("trips", MessageField.VALUE, [])
        producer.produce("trips", serializer(value, context), headers=context.headers)
    assert producer.flush(30) == 0
    last = broker.cli("topic", "consume", "trips", "--decode", "-o", "json").splitlines()[-1]
    assert json.loads(json.loads(last)["value"])["to"] == STOP
    broker.cli("topic", "produce", "trips", "-i", "json", "--value-schema", schema, stdin=last)
    assert "failed to encode" in broker.cli("topic", "produce", "trips", "--value-schema", schema, '{"to": 1}', code=1)
    with Consumer({"bootstrap.servers": broker.address, "group.id": "readers"}) as consumer:
        consumer.assign([TopicPartition("trips", 0, 0)])
        records = consumer.consume(len(written) + 1, 30)
    return [deserializer(record.value(), SerializationContext("trips", MessageField.VALUE, record.headers())) for record in records]


def test_python_avro_with_a_reference_and_evolution():
    def record(name, *fields):
        return json.dumps({"type": "record", "name": name, "namespace": "rail", "fields": fields})

    fields = [{"name": "to", "type": "Stop"}, {"name": "day", "type": {"type": "int", "logicalType": "date"}}]
    fare = {"name": "fare", "type": ["null", {"type": "bytes", "logicalType": "decimal", "precision": 6, "scale": 2}], "default": None}
    old, new = (Schema(record("Trip", *fields, *more), "AVRO", [SchemaReference("rail.Stop", "stop", 1)]) for more in ([], [fare]))
    first = {"to": STOP, "day": datetime.date(1969, 7, 20)}
    second = {**first, "fare": Decimal("-12.80")}
    with RegistryBroker() as broker:
        client(broker).register_schema("stop", Schema(record("Stop", {"name": "name", "type": "string"})))
        by_header = AvroSerializer(client(broker), new, conf={"schema.id.serializer": header_schema_id_serializer})
        read = exchange(broker, [(AvroSerializer(client(broker), old), first), (by_header, second)], AvroDeserializer(client(broker), new))
        assert read == [{**first, "fare": None}, second, second]


def test_python_json_schema_with_a_reference_and_evolution():
    def trip(**more):
        text = {"title": "Trip", "type": "object", "additionalProperties": False, "properties": {"to": {"$ref": "stop.json"}, **more}}
        return Schema(json.dumps(text), "JSON", [SchemaReference("stop.json", "stop", 1)])

    first, second, new = {"to": STOP}, {"to": STOP, "seats": 2}, trip(seats={"type": "integer"})
    with RegistryBroker() as broker:
        client(broker).register_schema("stop", Schema('{"type": "object", "required": ["name"]}', "JSON"))
        written = [(JSONSerializer(trip(), client(broker)), first), (JSONSerializer(new, client(broker)), second)]
        assert exchange(broker, written, JSONDeserializer(None, schema_registry_client=client(broker))) == [first, second, second]


def test_python_protobuf_finds_and_evolves_a_schema_that_was_registered_as_text(monkeypatch):
    def trip(more):
        return ('syntax = "proto3"; package rail; import "stop.proto"; import "google/protobuf/timestamp.proto"; message First {} '
                f"message Trip {{ Stop to = 1; map<string, google.protobuf.Timestamp> times = 2; {more} }}")

    with RegistryBroker() as broker:
        home = broker.directory
        (home / "stop.proto").write_text('syntax = "proto3"; package rail; message Stop { string name = 1; Stop next = 2; }')
        broker.cli("schema", "register", "stop.proto", home / "stop.proto")
        for more in ("", "optional sint64 seats = 3;"):
            (home / "trip.proto").write_text(trip(more))
            broker.cli("schema", "register", "trips-value", home / "trip.proto", "-r", "stop.proto=stop.proto")
        install.run(sys.executable, "-m", "grpc_tools.protoc", "-I.", "--python_out=.", "stop.proto", "trip.proto", cwd=home)
        monkeypatch.syspath_prepend(home)
        kind = importlib.import_module("trip_pb2").Trip
        value = kind(to=STOP, seats=-2, times={"start": {"seconds": 5}})
        options = [{"auto.register.schemas": False}, {"auto.register.schemas": False, "use.latest.version": True}, {}]
        written = [(ProtobufSerializer(kind, client(broker), conf), value) for conf in options]
        assert exchange(broker, written, ProtobufDeserializer(kind, {}, client(broker)), "trips-value@2#Trip") == [value] * 4


@pytest.mark.parametrize("language", ["go", "javascript"])
def test_references_and_evolution_in(language):
    with RegistryBroker() as broker:
        install.run(*{"go": [CLIENTS / "go-client"], "javascript": ["node", CLIENTS / "client.mjs"]}[language], broker.url)


def test_generated_avro_pairs_get_the_text_and_the_verdict_of_the_java_library():
    pairs = [[json.dumps(schema) for schema in Generator(random.Random(seed)).pair()] for seed in range(PAIRS)]
    java = subprocess.run([*install.JAVA, "-cp", f"{CLIENTS}:{CLIENTS}/jars/*", "AvroVerdicts"], check=True, text=True,
                          input="\n".join(map("\t".join, pairs)), stdout=subprocess.PIPE)
    counts = Counter()
    with RegistryBroker() as broker:
        for seed, ((writer, reader), line) in enumerate(zip(pairs, java.stdout.splitlines(), strict=True)):
            stored = broker.registry.register(seed, writer)[1].get("schema")
            status, response = broker.registry.register(seed, reader)
            verdict = {200: "COMPATIBLE", 409: "INCOMPATIBLE", 422: "INVALID"}[status]
            assert f"{verdict}\t{stored}" == line, f"seed {seed}: {response.get('message')}: {reader}"
            counts[verdict] += 1
    print(dict(counts))
    assert len(counts) == 3 and min(counts.values()) > PAIRS / 20, counts
