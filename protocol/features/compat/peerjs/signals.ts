// Parses and builds the messages with which the edge stands in for a PeerJS server, and defines
// their limits. The clients are spread over several Durable Objects (*shards*) by their PeerJS id.

import { type JsonFields, jsonFields } from '../../../core/base/formats/parsing.ts'
import { shardIndex } from '../../../core/base/names.ts'
import { MIB } from '../../../core/base/units.ts'
import { ECHOED_ID_LENGTH_MAX, SIGNALING_LIMITS } from '../../../core/edge/compat/limits.ts'

const PEERJS_SHARDS = 16
/** The maximum length of a PeerJS id. */
export const PEERJS_ID_LENGTH_MAX = 128
/** How long an id stays reserved after its client has disconnected. */
export const PEERJS_RESERVED_MS = 60_000
/**
 * An offer to an offline peer expires at the first heartbeat after this delay. Clients send a
 * heartbeat every 5 s, and PeerServer expires offers after 5 s.
 */
export const PEERJS_OFFER_TIMEOUT_MS = 4_000
/**
 * A queued signal is dropped after this time. An idle object would lose it then anyway, because the
 * object hibernates.
 */
export const PEERJS_QUEUED_FOR_MS = 10_000
/**
 * The maximum total length of the queued signals in one shard. Further signals expire immediately.
 */
export const PEERJS_QUEUE_LENGTH_MAX = 4 * MIB
/** The maximum number of queued signals in one shard. */
export const PEERJS_QUEUED_SIGNALS_MAX = 2_000

export const PEERJS_DEFAULT_KEY = 'peerjs'
export const PEERJS_HEARTBEAT = '{"type":"HEARTBEAT"}'
export const PEERJS_OPEN = '{"type":"OPEN"}'
export const PEERJS_ID_TAKEN = '{"type":"ID-TAKEN","payload":{"msg":"ID is taken"}}'

/**
 * Headers that the Worker adds to an upgrade request: the PeerJS id, and a hash of the client's
 * token or user.
 */
export const PEERJS_ID_HEADER = 'X-Waypost-Peerjs-Id'
export const PEERJS_OWNER_HEADER = 'X-Waypost-Peerjs-Owner'

const CLIENT_TYPES = ['OFFER', 'ANSWER', 'CANDIDATE', 'LEAVE'] as const

/** A signaling message between two PeerJS ids, from `src` to `dst`. */
export interface PeerjsSignal {
  readonly type: (typeof CLIENT_TYPES)[number] | 'EXPIRE'
  readonly src: string
  readonly dst: string
  /** The message that `dst` receives. */
  readonly text: string
}

export function isPeerjsId(id: unknown): id is string {
  return (
    typeof id === 'string' &&
    id.length <= PEERJS_ID_LENGTH_MAX &&
    /^[a-z\d]+(?:[ _-][a-z\d]+)*$/i.test(id)
  )
}

/**
 * Returns true for a UUID, which is the kind of id that a client gets if it does not choose one.
 */
export function isRandomPeerjsId(id: string): boolean {
  return /^[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}$/.test(id)
}

export function peerjsShardIndex(id: string): number {
  return shardIndex(id, PEERJS_SHARDS)
}

/**
 * Encodes an error frame, which the PeerJS client reports as a `server-error` with this message.
 */
export function peerjsError(message: string): string {
  return JSON.stringify({ type: 'ERROR', payload: { msg: message } })
}

/**
 * Converts a client's message into a signal. Returns undefined if clients may not send such a
 * message to each other.
 */
export function toPeerjsSignal(src: string, fields: JsonFields): PeerjsSignal | undefined {
  const { dst, payload } = fields
  const type = CLIENT_TYPES.find((known) => known === fields.type)

  // We check only the length of `dst`. An offer to an invalid id then expires like one to an
  // offline peer.
  if (type === undefined || typeof dst !== 'string' || dst.length > PEERJS_ID_LENGTH_MAX) {
    return undefined
  }

  // The receiving client throws if an offer has no payload.
  const { connectionId } = jsonFields(payload)
  const hasValidId = typeof connectionId === 'string' && connectionId.length <= ECHOED_ID_LENGTH_MAX
  if (type !== 'LEAVE' && !hasValidId) {
    return undefined
  }

  try {
    const text = JSON.stringify({ type, src, dst, payload })
    // Check the length again, because a number such as 1e20 becomes longer when it is re-encoded.
    return text.length > SIGNALING_LIMITS.frameLengthMax ? undefined : { type, src, dst, text }
  } catch {
    // The payload is nested too deeply.
    return undefined
  }
}

/** Returns the reply to an offer that was not delivered. The client reports `peer-unavailable`. */
export function createExpirySignal(offer: {
  readonly src: string
  readonly dst: string
}): PeerjsSignal {
  const message = { type: 'EXPIRE', src: offer.dst, dst: offer.src } as const
  return { ...message, text: JSON.stringify(message) }
}
