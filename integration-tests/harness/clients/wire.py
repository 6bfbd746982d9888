"""Packs Kafka requests by hand, for those that no client library sends."""

import struct


def request_header(api_key: int, version: int, client_id: bytes = b"it", correlation_id: int = 1) -> bytes:
    """Version 1 of the header. Version 2 appends tagged fields."""
    return struct.pack(">hhih", api_key, version, correlation_id, len(client_id)) + client_id


def request_frame(api_key: int, version: int, body: bytes = b"", client_id: bytes = b"it", correlation_id: int = 1) -> bytes:
    """A whole request, with its size."""
    header = request_header(api_key, version, client_id, correlation_id)
    return struct.pack(">i", len(header) + len(body)) + header + body
