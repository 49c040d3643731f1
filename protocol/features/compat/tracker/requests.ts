// Parses the frames of WebTorrent tracker clients, and builds the frames that pass their offers and
// answers on. The tracker's Durable Object calls `parseTrackerRequest` for each frame.
//
// A swarm is the set of clients with the same info hash. A client joins with an "announce", which
// carries WebRTC offers for other members, and repeats it regularly. A "scrape" asks only for the
// sizes of swarms.

import { type JsonFields, jsonFields } from '../../../core/base/formats/parsing.ts'
import { ECHOED_ID_LENGTH_MAX } from '../../../core/edge/compat/limits.ts'
import { TRACKER_SWARMS_MAX } from './limits.ts'

/** The maximum number of offers in one announce. Further offers are ignored. */
const TRACKER_OFFERS_MAX = 10

/** A WebRTC offer or answer. An answer repeats the id of its offer. */
interface Signal {
  readonly type: 'offer' | 'answer'
  readonly offerId: string
  readonly sdp: string
}

export interface Announce {
  readonly kind: 'announce'
  readonly hash: string
  readonly peerId: string
  /** True if the client has the complete torrent. */
  readonly isSeeder: boolean
  readonly offers: readonly Signal[]
}

export interface Answer {
  readonly kind: 'answer'
  readonly hash: string
  readonly toPeerId: string
  readonly signal: Signal
}

export type TrackerRequest =
  | Announce
  | Answer
  | { readonly kind: 'stop'; readonly hash: string }
  | { readonly kind: 'scrape'; readonly hashes: readonly string[] }
  /** The client is told that its request failed. */
  | { readonly kind: 'invalid' }
  /** The client gets no reply, as for any other answer. */
  | { readonly kind: 'invalid-answer' }

export function parseTrackerRequest(fields: JsonFields): TrackerRequest {
  const { action, info_hash: hash, peer_id: peerId } = fields

  // A scrape without hashes lists no swarms, because anyone who learns a hash can join its swarm.
  if (action === 'scrape') {
    const requested: readonly unknown[] = Array.isArray(hash) ? hash : [hash]
    const hashes = requested.slice(0, TRACKER_SWARMS_MAX).filter(isId)
    return { kind: 'scrape', hashes: [...new Set(hashes)] }
  }

  // Clients also use the action `announce` to answer an offer, and to leave a swarm.
  if (action !== 'announce' || !isId(hash) || !isId(peerId)) {
    return { kind: 'invalid' }
  }

  if (fields.answer !== undefined) {
    return parseAnswer(hash, fields)
  }

  if (fields.event === 'stopped') {
    return { kind: 'stop', hash }
  }

  // `left` is the number of bytes that the client has yet to download.
  const isSeeder = fields.left === 0 || fields.event === 'completed'
  return { kind: 'announce', hash, peerId, isSeeder, offers: parseOffers(fields.offers) }
}

/** Info hashes and peer ids are 20 bytes long, encoded as one character per byte. */
function isId(value: unknown): value is string {
  return typeof value === 'string' && value.length === 20
}

function parseAnswer(hash: string, fields: JsonFields): TrackerRequest {
  const signal = parseSignal('answer', fields)
  const toPeerId = fields.to_peer_id
  if (signal === undefined || !isId(toPeerId)) {
    return { kind: 'invalid-answer' }
  }

  return { kind: 'answer', hash, toPeerId, signal }
}

/** Leaves out the offers that are malformed. */
function parseOffers(offers: unknown): Signal[] {
  if (!Array.isArray(offers)) {
    return []
  }

  return offers
    .slice(0, TRACKER_OFFERS_MAX)
    .map((offer) => parseSignal('offer', jsonFields(offer)))
    .filter((signal) => signal !== undefined)
}

/** Returns undefined if the signal is malformed. */
function parseSignal(type: 'offer' | 'answer', fields: JsonFields): Signal | undefined {
  const { sdp } = jsonFields(fields[type])
  const offerId = fields.offer_id
  const hasValidId = typeof offerId === 'string' && offerId.length <= ECHOED_ID_LENGTH_MAX
  if (typeof sdp !== 'string' || !hasValidId) {
    return undefined
  }

  return { type, offerId, sdp }
}

/** Builds the frame in which another member of the swarm receives an offer or answer. */
export function buildRelayFrame(hash: string, fromPeerId: string, signal: Signal): string {
  const { type, offerId, sdp } = signal

  return JSON.stringify({
    action: 'announce',
    info_hash: hash,
    peer_id: fromPeerId,
    offer_id: offerId,
    [type]: { type, sdp },
  })
}

/**
 * Failures are sent with the action `announce`, because WebTorrent disconnects for minutes if a
 * frame has no known action.
 */
export function buildFailureFrame(reason: string, hash?: string): string {
  return JSON.stringify({ action: 'announce', info_hash: hash, 'failure reason': reason })
}
