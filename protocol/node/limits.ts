// Limits of Node peers: TCP, port mapping, and finding peers.

import { KIB, MIB } from '../core/base/units.ts'

/** Direct connections to peers of the application. Above: further peers are reached by the relay. */
export const NODE_CONNECTIONS_MAX = 256
/** The largest frame on TCP, and the largest first frame of a stranger. Above: the socket is closed. */
export const TCP_FRAME_BYTES_MAX = 128 * KIB
export const FIRST_FRAME_BYTES_MAX = 64
/** Bytes that a peer has not read. The windows of a link allow half of this. Above: the connection is closed. */
export const UNSENT_BYTES_MAX = 16 * MIB
/** A datagram is dropped if this many bytes wait before it. */
export const DATAGRAM_QUEUE_BYTES_MAX = 256 * KIB
/** Sockets that have not sent their first frame: their number, and how long they may take. Above: the oldest of the busiest address is closed. */
export const SILENT_SOCKETS_MAX = 128
export const FIRST_FRAME_MS = 5_000
/** An idle socket is probed after this time, which also keeps its mapping in a NAT. */
export const KEEP_ALIVE_MS = 10_000

/** Addresses that a peer can make us dial in one attempt. Above: ignored. */
export const ADDRESSES_MAX = 8
/** ICE candidates of a peer in one attempt. Above: ignored. */
export const CANDIDATES_MAX = 32
/** A simultaneous open is repeated if a NAT refuses it. */
export const PUNCH_TRIES = 5
export const PUNCH_SPACING_MS = 100
/** TCP goes on alone for this long. Then WebRTC begins too. The kernel repeats a lost SYN after a second. */
export const TCP_BEFORE_WEBRTC_MS = 1_500
/** TCP has this long if no other transport follows. */
export const TCP_ALONE_MS = 8_000
/** The shortest time between two requests for our public address. An attempt waits this long for the answer. */
export const ADDRESS_VALID_MS = 60_000
export const ADDRESS_AWAITED_MS = 2_000

/** The lease of a mapped port. It is renewed after half of the time that the router grants. */
export const LEASE_SECONDS = 3_600
/** The wait after no protocol worked. It is also the shortest time between renewals. */
export const MAPPING_RETRY_MS = 60_000
/** The waits for an answer of the router, one for each try. */
export const GATEWAY_WAITS_MS = [250, 500, 1_000] as const
export const UPNP_TIMEOUT_MS = 5_000

/** How often sources of peers are asked, and how long they may take. */
export const SOURCE_PERIOD_MS = 30_000
export const SOURCE_TIMEOUT_MS = 20_000
/** Addresses of one source, and peers of one finder. Above: ignored. */
export const SOURCE_ADDRESSES_MAX = 64
export const FOUND_PEERS_MAX = 256
/** An address that led to no peer is dialled again after this time. It doubles up to the period of sources. */
export const REDIAL_MS = 1_000
/** A peer must have proved its id and the name by then. */
export const VERIFY_MS = 10_000
/** Sockets of peers that have not proved them yet. Above: the oldest is closed. */
export const UNVERIFIED_MAX = 256
