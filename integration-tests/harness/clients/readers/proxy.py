"""A proxy that records each client's Fetch requests. They show the position and the fetch rate of any client library."""

import asyncio
import struct
import threading
from collections import defaultdict
from contextlib import suppress

from kafka.protocol.consumer import FetchRequest

from harness.broker import free_ports

FETCH = 1


class FetchProxy:
    """Forwards from `port` to `backend_port`. Each client must read one partition."""

    def __init__(self) -> None:
        self.port, self.backend_port = free_ports(2)
        self.address = f"127.0.0.1:{self.port}"
        # The fetch offset of each request, by client id.
        self.offsets: dict[str, list[int]] = defaultdict(list)
        self.tasks: set[object] = set()  # The loop refers to its tasks only weakly.
        self.loop = asyncio.new_event_loop()
        self.server = self.loop.run_until_complete(asyncio.start_server(self._serve, "127.0.0.1", self.port, backlog=1024))
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def close(self) -> None:
        self.loop.call_soon_threadsafe(self.server.close)

    async def _serve(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        async def forward_responses() -> None:
            with suppress(OSError):
                while data := await responses.read(1 << 18):
                    client.write(data)
                    await client.drain()
            client.close()

        try:
            responses, broker = await asyncio.open_connection("127.0.0.1", self.backend_port)
        except OSError:
            client.close()
            return
        forwarding = asyncio.create_task(forward_responses())
        tasks = {asyncio.current_task(), forwarding}
        self.tasks |= tasks
        with suppress(OSError, asyncio.IncompleteReadError):
            while True:
                size = await requests.readexactly(4)
                request = await requests.readexactly(int.from_bytes(size, "big"))
                self._observe(request)
                broker.write(size + request)
        forwarding.cancel()
        broker.close()
        client.close()
        self.tasks -= tasks

    def _observe(self, request: bytes) -> None:
        api_key, version, _, length = struct.unpack_from(">hhih", request)
        if api_key != FETCH:
            return
        offsets = self.offsets[request[10:10 + length].decode()]
        topics = FetchRequest.decode(request, version=version, header=True).topics
        # A fetch session omits a partition whose offset is unchanged.
        offsets.extend([partition.fetch_offset for topic in topics for partition in topic.partitions] or offsets[-1:])
