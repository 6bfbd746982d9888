"""Packs a record batch for the benchmarks that send Produce requests without a client library."""

import struct
import time


def crc32c_entry(value: int) -> int:
    for _ in range(8):
        value = value >> 1 ^ 0x82F63B78 * (value & 1)
    return value


CRC32C = [crc32c_entry(byte) for byte in range(256)]


def first_batch(producer_id: int) -> bytes:
    """A batch of one record without a key or a value. The producer id -1 stands for a producer without idempotence."""
    return pack(producer_id, bytes([12, 0, 0, 0, 1, 1, 0]))


def sized_batch(value_bytes: int) -> bytes:
    """A batch of one record with a value of that size, from a producer without idempotence."""
    record = bytes([0, 0, 0, 1]) + varint(value_bytes) + bytes(value_bytes) + bytes([0])
    return pack(-1, varint(len(record)) + record)


def varint(value: int) -> bytes:
    """Encodes a number that is not negative."""
    encoded, rest = bytearray(), value << 1
    while rest >= 0x80:
        encoded.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes([*encoded, rest])


def pack(producer_id: int, record: bytes) -> bytes:
    now, crc = int(time.time() * 1000), 0xFFFFFFFF
    epoch = sequence = min(0, producer_id)
    body = struct.pack(">hiqqqhii", 0, 0, now, now, producer_id, epoch, sequence, 1) + record
    for byte in body:
        crc = CRC32C[(crc ^ byte) & 0xFF] ^ crc >> 8
    return struct.pack(">qiibI", 0, len(body) + 9, 0, 2, crc ^ 0xFFFFFFFF) + body
