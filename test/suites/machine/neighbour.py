#!/usr/bin/env python3
"""The view of a machine on a node's link.

neighbour.py table SECURITY.md ROLE      prints the ports that the manual lists for a server or an agent
neighbour.py scan PORTS ADDRESS...       prints what answers; PORTS is a list such as 1-1024,6443
"""

import re
import selectors
import socket
import sys
import time
from itertools import product
from pathlib import Path

AT_ONCE = 900
PATIENCE_SECONDS = 2.0
# The ports of DNS, and the one at which the tests' pods echo.
UDP_PORTS = (53, 8080, 10053)
QUERY = (
    bytes.fromhex("000101000001000000000000") + b"\x0akubernetes\x07default\x03svc\x07cluster\x05local\0\0\x01\0\x01"
)


def table(page: Path, role: str) -> list[str]:
    section = page.read_text().split("## What a neighbour reaches")[1].split("\n## ")[0]
    rows = re.findall(r"^\| TCP ([\d, ]+) \| (\w+)", section, re.MULTILINE)
    ports = [int(port) for listed, on in rows if role == "server" or on == "All" for port in listed.split(",")]
    return [f"TCP {port}" for port in sorted(ports)]


def answering(targets: list[tuple[str, int]], kind: socket.SocketKind) -> list[tuple[str, int]]:
    """A TCP port answers if it accepts a connection, and a UDP port if it replies to a query."""
    found = []
    with selectors.DefaultSelector() as waiting:
        for target in targets:
            client = socket.socket(type=kind | socket.SOCK_NONBLOCK)
            client.connect_ex(target)
            if kind == socket.SOCK_DGRAM:
                client.send(QUERY)
            waiting.register(
                client, selectors.EVENT_READ if kind == socket.SOCK_DGRAM else selectors.EVENT_WRITE, (client, target)
            )

        deadline = time.monotonic() + PATIENCE_SECONDS
        while waiting.get_map() and (ready := waiting.select(deadline - time.monotonic())):
            for client, target in (key.data for key, _ in ready):
                if client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == 0:
                    found.append(target)
                waiting.unregister(client)
                client.close()
        for key in waiting.get_map().values():
            key.data[0].close()
    return sorted(found)


def scan(ports: str, addresses: list[str]) -> list[str]:
    ranges = [part.split("-") for part in ports.split(",")]
    numbers = sorted({port for ends in ranges for port in range(int(ends[0]), int(ends[-1]) + 1)})
    targets = list(product(addresses, numbers))
    batches = (targets[start : start + AT_ONCE] for start in range(0, len(targets), AT_ONCE))
    found = [("TCP", *target) for batch in batches for target in answering(batch, socket.SOCK_STREAM)]
    found += [("UDP", *target) for target in answering(list(product(addresses, UDP_PORTS)), socket.SOCK_DGRAM)]
    return [
        f"{protocol} {port}" + (f" of {address}" if len(addresses) > 1 else "") for protocol, address, port in found
    ]


if __name__ == "__main__":
    verb, first, *others = sys.argv[1:]
    for line in table(Path(first), others[0]) if verb == "table" else scan(first, others):
        print(line)
