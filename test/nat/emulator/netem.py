"""Adds delay, jitter, packet loss and a rate limit to one NAT's connection, separately in each direction.

This replaces tc's netem, which the kernels of many containers lack. The core router puts the connection's packets into two netfilter
queues. This program reads their headers over netlink, and tells the kernel to drop each packet or to forward it once it is due.

Usage: netem.py UPSTREAM_QUEUE DOWNSTREAM_QUEUE [delay=MS] [jitter=MS] [loss=PERCENT] [rate=KBIT] [uprate=KBIT]
"""
import heapq
import random
import select
import socket
import struct
import sys
import time

# These constants are from linux/netfilter/nfnetlink_queue.h.
NETLINK_NETFILTER, SUBSYS_QUEUE = 12, 3 << 8
MSG_PACKET, MSG_VERDICT, MSG_CONFIG = SUBSYS_QUEUE, SUBSYS_QUEUE | 1, SUBSYS_QUEUE | 2
CFG_CMD, CFG_PARAMS, CFG_MAXLEN, BIND, COPY_PACKET = 1, 2, 3, 1, 2
PACKET_HDR, VERDICT_HDR, PAYLOAD = 1, 2, 10
DROP, ACCEPT = 0, 1

# A rate-limited connection drops packets that would wait longer than this.
QUEUE_SECONDS = 0.3


def attribute(kind, data):
    return struct.pack("=HH", 4 + len(data), kind) + data + bytes(-len(data) % 4)


def message(kind, queue, attributes, flags=1):  # NLM_F_REQUEST
    body = struct.pack("!BBH", socket.AF_UNSPEC, 0, queue) + attributes
    return struct.pack("=IHHII", 16 + len(body), kind, flags, 0, 0) + body


def attributes(data):
    found, at = {}, 20  # Skip the netlink and nfnetlink headers.
    while at < len(data):
        length, kind = struct.unpack_from("=HH", data, at)
        found[kind & 0x3FFF] = data[at + 4 : at + length]
        at += (length + 3) & ~3
    return found


class Direction:
    def __init__(self, delay=0, jitter=0, loss=0, rate=0):
        self.delay, self.jitter, self.loss = delay / 1000, jitter / 1000, loss / 100
        self.bytes_per_second = rate * 125
        self.busy_until = self.last_due = 0

    def due(self, now, size):
        """Returns when to forward a packet that arrives now, or None if it is lost. Packets are never reordered."""
        if random.random() < self.loss:
            return None
        sent = now
        if self.bytes_per_second:
            sent = max(now, self.busy_until)
            if sent - now > QUEUE_SECONDS:
                return None
            sent += size / self.bytes_per_second
            self.busy_until = sent
        wait = self.delay + random.uniform(-self.jitter, self.jitter)
        self.last_due = max(self.last_due, sent + max(wait, 0))
        return self.last_due


def main(queues, settings):
    upstream, downstream = queues
    uprate = settings.pop("uprate", settings.get("rate", 0))
    directions = {upstream: Direction(**{**settings, "rate": uprate}), downstream: Direction(**settings)}
    netlink = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
    netlink.setsockopt(socket.SOL_SOCKET, 33, 16 << 20)  # SO_RCVBUFFORCE
    netlink.setsockopt(270, 5, 1)  # SOL_NETLINK, NETLINK_NO_ENOBUFS
    netlink.bind((0, 0))

    for queue in queues:
        bind = attribute(CFG_CMD, struct.pack("!BxH", BIND, 0))
        header_only = attribute(CFG_PARAMS, struct.pack("!IB", 4, COPY_PACKET))
        long_queue = attribute(CFG_MAXLEN, struct.pack("!I", 20000))
        netlink.send(message(MSG_CONFIG, queue, bind + header_only + long_queue, 5))  # NLM_F_ACK
        error = struct.unpack_from("=i", netlink.recv(4096), 16)[0]
        if error:
            raise OSError(-error, f"cannot take queue {queue}")

    def verdict(queue, packet, decision):
        netlink.send(message(MSG_VERDICT, queue, attribute(VERDICT_HDR, struct.pack("!I", decision) + packet)))

    waiting, arrivals = [], 0
    while True:
        timeout = max(0, waiting[0][0] - time.monotonic()) if waiting else None
        if select.select([netlink], [], [], timeout)[0]:
            data = netlink.recv(65536)
            if struct.unpack_from("=H", data, 4)[0] == MSG_PACKET:
                queue = struct.unpack_from("!H", data, 18)[0]
                found = attributes(data)
                packet = found[PACKET_HDR][:4]
                size = struct.unpack_from("!H", found[PAYLOAD], 2)[0]  # The IP header's total length.
                due = directions[queue].due(time.monotonic(), size)
                if due is None:
                    verdict(queue, packet, DROP)
                else:
                    arrivals += 1
                    heapq.heappush(waiting, (due, arrivals, queue, packet))
        while waiting and waiting[0][0] <= time.monotonic():
            _, _, queue, packet = heapq.heappop(waiting)
            verdict(queue, packet, ACCEPT)


if __name__ == "__main__":
    pairs = (argument.split("=") for argument in sys.argv[3:])
    main([int(sys.argv[1]), int(sys.argv[2])], {name: float(value) for name, value in pairs})
