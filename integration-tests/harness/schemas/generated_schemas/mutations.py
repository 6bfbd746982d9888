"""Draws the bytes that any Kafka client could write after a schema id: changed copies of an encoded record, and noise."""

from collections.abc import Callable
from random import Random

# The decoders' limit.
DATA_BYTES_MAX = 8 << 20
NESTING_MAX = 2000


def varint(number: int) -> bytes:
    groups = [number >> shift & 0x7F for shift in range(0, max(1, number.bit_length()), 7)]
    return bytes([*(group | 0x80 for group in groups[:-1]), groups[-1]])


def draw_size(random: Random, largest: int) -> int:
    return largest if random.random() < 0.01 else round(largest ** random.random() ** 2)


def change_bytes(random: Random, data: bytes, at: int) -> bytes:
    return data[:at] + random.randbytes(random.randint(1, 3)) + data[at + random.randint(0, 3):]


def truncate(_random: Random, data: bytes, at: int) -> bytes:
    return data[:at]


def change_length(random: Random, data: bytes, at: int) -> bytes:
    """Both binary formats have varints for their lengths, counts and indexes."""
    return data[:at] + varint(random.getrandbits(random.randint(1, 70))) + data[at + 1:]


def repeat(random: Random, data: bytes, at: int) -> bytes:
    """Repeats a part, optionally after its count in Avro's encoding or its length in Protobuf's."""
    part = data[at:at + random.choice([1, 2, 3, 8, len(data)])] or b"\0"
    count = max(1, draw_size(random, max(1, DATA_BYTES_MAX - len(data) - 16)) // len(part))
    prefix = random.choice([b"", varint(2 * count), varint(count * len(part))])
    return data[:max(0, at - bool(prefix))] + prefix + part * count + data[at + len(part):]


def nest(random: Random, data: bytes, at: int) -> bytes:
    """Wraps the rest in Protobuf fields."""
    key, prefixes, size = bytes([random.randint(1, 6) << 3 | 2]), [], len(data) - at
    for _ in range(draw_size(random, NESTING_MAX)):
        prefixes.append(key + varint(size))
        size += len(prefixes[-1])
    return data[:at] + b"".join(reversed(prefixes)) + data[at:]


def noise(random: Random, _data: bytes, _at: int) -> bytes:
    return random.choice([b"", b"\0"]) + random.randbytes(draw_size(random, 1 << 20))


MUTATIONS: list[Callable[[Random, bytes, int], bytes]] = [change_bytes, truncate, change_length, repeat, nest, noise]


def mutated(random: Random, data: bytes) -> bytes:
    """Most changes are near the start, which has the lengths and counts of the outer values."""
    return random.choice(MUTATIONS)(random, data, round((1 + len(data)) ** random.random()) - 1)
