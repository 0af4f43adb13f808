"""Records the TCP packets between the pods of a test bed's node, and tells which of them carry plaintext."""

import contextlib
import ipaddress
import struct
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from scenarios.harness import Failed
from scenarios.kubernetes.kube import BED, Cluster

# A TLS connection begins with a handshake record of version 3.x.
TLS_HANDSHAKE = b"\x16\x03"
SYN, ACK = 0x02, 0x10
# The sizes of the headers of a pcap file, of each of its records, and of an Ethernet frame.
FILE_HEADER, RECORD_HEADER, ETHERNET_HEADER = 24, 16, 14


@dataclass(frozen=True)
class Flow:
    """One direction of a connection."""

    source: str
    source_port: int
    destination: str
    destination_port: int

    def __str__(self) -> str:
        return f"{self.source}:{self.source_port} > {self.destination}:{self.destination_port}"


@dataclass
class Segment:
    flow: Flow
    sequence: int
    flags: int
    payload: bytes


@contextlib.contextmanager
def capture(cluster: Cluster, file: Path) -> Iterator[None]:
    """Writes what crosses the pods' bridge of the first node into a file. Fails if the kernel dropped a packet meanwhile."""
    # A signal would not reach a process inside the node, so the end of standard input stops tcpdump.
    script = 'tcpdump -i cni0 -n -Z root -B 65536 --immediate-mode -w "$0" ip and tcp & read -r _; kill $!; wait'
    command = [str(BED / "exec"), cluster.name, "n1", "sh", "-c", script, str(file)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as tcpdump:
        greeting = tcpdump.stderr.readline() if tcpdump.stderr else ""
        if "listening on" not in greeting:
            raise Failed(f"tcpdump did not start: {greeting}")
        try:
            yield
        finally:
            counts = tcpdump.communicate(timeout=60)[1]
        if "\n0 packets dropped by kernel" not in counts:
            raise Failed(f"the capture is incomplete: {counts}")


def segments(file: Path) -> Iterator[Segment]:
    with file.open("rb") as records:
        records.read(FILE_HEADER)
        while header := records.read(RECORD_HEADER):
            (length,) = struct.unpack_from("=I", header, 8)
            packet = records.read(length)[ETHERNET_HEADER:]
            tcp = packet[(packet[0] & 0x0F) * 4 :]
            source_port, destination_port, sequence, offset, flags = struct.unpack_from("!HHI4xBB", tcp)
            source = str(ipaddress.IPv4Address(packet[12:16]))
            destination = str(ipaddress.IPv4Address(packet[16:20]))
            yield Segment(Flow(source, source_port, destination, destination_port), sequence, flags, tcp[(offset >> 4) * 4 :])


def flows_with(file: Path, words: list[str]) -> dict[str, set[Flow]]:
    """Returns for each word the flows in which it can be read."""
    found: dict[str, set[Flow]] = {word: set() for word in words}
    for segment in segments(file):
        if segment.payload:
            for word in words:
                if word.encode() in segment.payload:
                    found[word].add(segment.flow)
    return found


def first_bytes(file: Path, ports: set[int]) -> list[tuple[Flow, bytes]]:
    """Returns how each connection to these ports begins, whichever side speaks first."""
    silent: set[Flow] = set()
    opened: set[tuple[Flow, int]] = set()
    found = []
    for segment in segments(file):
        flow = segment.flow
        if segment.flags & (SYN | ACK) == SYN and flow.destination_port in ports and (flow, segment.sequence) not in opened:
            opened.add((flow, segment.sequence))
            silent.add(flow)
        elif segment.payload:
            reverse = Flow(flow.destination, flow.destination_port, flow.source, flow.source_port)
            for connection in {flow, reverse} & silent:
                silent.remove(connection)
                found.append((connection, segment.payload[:40]))
    return found
