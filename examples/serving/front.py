"""A fixed address in front of a service that scales from zero.

It holds each TCP connection until an instance is ready, and gives it to the instance with the fewest. The cluster keeps
the instances' addresses in the file `instances`, and reads the number of connections from the port `load`.
"""

import asyncio
import contextlib
import os
from asyncio import StreamReader, StreamWriter
from collections import Counter
from pathlib import Path

HOLD_S = 600
"""How long a connection waits for an instance, which may need a free GPU, and time to load its model."""
CONNECT_S = 5
MAX_CONNECTIONS = 400


async def pipe(reader: StreamReader, writer: StreamWriter) -> None:
    try:
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()
        writer.write_eof()
    except OSError:  # one side has gone, which the other learns in this way
        writer.close()


class Front:
    def __init__(self) -> None:
        self.by_instance: Counter[str] = Counter()
        self.connections = 0
        #: The most since the cluster last asked. Short requests would otherwise go uncounted.
        self.peak = 0

    def instances(self) -> list[str]:
        """Return the addresses of the ready instances, the least busy first."""
        return sorted(Path("instances").read_text().split(), key=self.by_instance.__getitem__)

    async def connect(self) -> tuple[str, StreamReader, StreamWriter]:
        while True:
            for address in self.instances():
                host, _, port = address.rpartition(":")
                with contextlib.suppress(OSError):  # the instance has just stopped
                    reader, writer = await asyncio.wait_for(asyncio.open_connection(host, int(port)), CONNECT_S)
                    return address, reader, writer
            await asyncio.sleep(0.2)

    async def forward(self, from_client: StreamReader, to_client: StreamWriter) -> None:
        address, from_instance, to_instance = await asyncio.wait_for(self.connect(), HOLD_S)
        self.by_instance[address] += 1
        requests = asyncio.create_task(pipe(from_client, to_instance))
        await pipe(from_instance, to_client)

        requests.cancel()
        to_instance.close()
        self.by_instance -= Counter([address])

    async def serve_client(self, reader: StreamReader, writer: StreamWriter) -> None:
        self.connections += 1
        self.peak = max(self.peak, self.connections)
        try:
            if self.connections <= MAX_CONNECTIONS:
                await self.forward(reader, writer)
        except TimeoutError:
            print(f"no instance was ready within {HOLD_S} s; see: mesos-actor why model", flush=True)
        finally:
            self.connections -= 1
            writer.close()

    async def tell_load(self, reader: StreamReader, writer: StreamWriter) -> None:
        with contextlib.closing(writer):
            if await asyncio.wait_for(reader.read(1 << 16), CONNECT_S):
                writer.write(b"HTTP/1.0 200 OK\r\n\r\n%d" % self.peak)
                self.peak = self.connections


async def main() -> None:
    front = Front()
    load = await asyncio.start_server(front.tell_load, port=int(os.environ["PORT_LOAD"]))
    clients = await asyncio.start_server(front.serve_client, port=int(os.environ["PORT_HTTP"]))
    await asyncio.gather(load.serve_forever(), clients.serve_forever())


if __name__ == "__main__":
    asyncio.run(main())
