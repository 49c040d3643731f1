// The limits of the PeerJS server. Its sockets have the `SIGNALING_LIMITS` of the core.

import { MIB } from '../../core/base/units.ts'

export const PEERJS_SHARDS = 16
/** A longer id is refused. */
export const PEERJS_ID_LENGTH_MAX = 128
/** An id stays reserved for this time after its client has lost the socket. */
export const PEERJS_RESERVED_MS = 60_000
/** An offer to an absent peer expires at the first heartbeat after this time. Clients send one every 5 s, and PeerServer waits 5 s. */
export const PEERJS_WAIT_MS = 4_000
/** A signal that nobody has withdrawn is forgotten after this time, which is also when an idle object loses its memory. */
export const PEERJS_HELD_MS = 10_000
/** The total length of the waiting signals in one shard. Further signals expire at once. */
export const PEERJS_WAITING_LENGTH_MAX = 4 * MIB
/** The same for their number. */
export const PEERJS_WAITING_MAX = 2_000
