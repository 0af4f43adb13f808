"""A DNS server like that of a cluster. It answers A queries for the given names over UDP and TCP, and TXT queries with a
response that only fits TCP. Arguments: listen addresses with commas, then name=address for each name."""

import socket
import socketserver
import struct
import sys
import threading

KNOWN = dict(pair.split("=") for pair in sys.argv[2:])


def respond(query, is_udp):
    labels, at = [], 12
    while query[at]:
        labels.append(query[at + 1 : at + 1 + query[at]].decode().lower())
        at += 1 + query[at]
    end = at + 5
    (kind,) = struct.unpack(">H", query[at + 1 : at + 3])
    name, records, code, flags = ".".join(labels), [], 0, 0x8580
    if kind == 16:
        if is_udp:
            flags |= 0x0200
        else:
            records = [bytes([250]) + bytes([97 + number]) * 250 for number in range(10)]
    elif name not in KNOWN:
        code = 3
    elif kind == 1:
        records = [socket.inet_aton(KNOWN[name])]
    head = query[:2] + struct.pack(">HHHHH", flags | code, 1, len(records), 0, 0)
    record = lambda data: struct.pack(">HHHIH", 0xC00C, kind, 1, 5, len(data)) + data
    return head + query[12:end] + b"".join(map(record, records))


class Udp(socketserver.BaseRequestHandler):
    def handle(self):
        self.request[1].sendto(respond(self.request[0], True), self.client_address)


class Tcp(socketserver.StreamRequestHandler):
    def handle(self):
        while length := self.rfile.read(2):
            response = respond(self.rfile.read(struct.unpack(">H", length)[0]), False)
            self.wfile.write(struct.pack(">H", len(response)) + response)


def serve(kind, handler, address):
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    server = type("Server", (kind,), {"address_family": family, "allow_reuse_address": True})((address, 53), handler)
    thread = threading.Thread(target=server.serve_forever)
    thread.start()


for listen in sys.argv[1].split(","):
    serve(socketserver.ThreadingUDPServer, Udp, listen)
    serve(socketserver.ThreadingTCPServer, Tcp, listen)
print("ready", flush=True)
