// The limits of the PeerJS server. Those of its sockets are in protocol/core/json-socket.ts.

import { MIB } from '../core/units.ts'

export const PEERJS_SHARDS = 16
/** An id is a tag of its socket, and a tag has at most 256 characters. A longer id is refused. */
export const PEERJS_ID_LENGTH_MAX = 128
/** A silent peer loses its id after this time. A hidden tab may send only one heartbeat a minute. */
export const PEERJS_SILENCE_MS = 90_000
/** A signal waits this long for its peer, as in PeerServer. */
export const PEERJS_WAIT_MS = 5_000
/** The total length of the waiting signals in one shard. Further signals expire at once. */
export const PEERJS_WAITING_LENGTH_MAX = 4 * MIB
/** The same for their number. Each has a timer. */
export const PEERJS_WAITING_MAX = 2_000
