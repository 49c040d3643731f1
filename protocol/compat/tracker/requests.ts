// Parses the frames of WebTorrent tracker clients. The object that holds a socket stores that
// socket's swarm memberships, and turns each frame into a request for the object that holds the
// swarm.
//
// A swarm is the set of clients with the same info hash. A client joins with an "announce", which
// carries WebRTC offers for other members, and repeats it regularly. Its first few announces come
// at shorter intervals, and are called its warm-up. A "scrape" asks only for the sizes of swarms.

import { type JsonFields, jsonFields } from '../../core/base/json.ts'
import { type Random, randomU32 } from '../../core/base/machine-interface.ts'
import { ECHOED_ID_LENGTH_MAX } from '../../core/edge/compat/limits.ts'
import { TRACKER_WARM_UP } from './limits.ts'

/**
 * Maximum number of swarms per socket, chosen so that they fit into the socket's attachment. This
 * limit also caps the swarms in one scrape.
 */
export const TRACKER_SWARMS_MAX = 64
/** The maximum number of offers in one announce. Further offers are ignored. */
const TRACKER_OFFERS_MAX = 10

export interface Membership {
  readonly peerId: string
  /** When this peer id first announced. Used to order sockets that claim the same id. */
  readonly sinceMs: number
  readonly isSeeder: boolean
  /** The number of announces that we have saved. It tells us when the warm-up is over. */
  readonly announces: number
  /**
   * The `cursor` of the last announce that we saved. The next one moves on from here, so that a
   * client that sends one offer at a time during its warm-up reaches a different member each time.
   */
  readonly cursor: number
}

/** The swarms of one socket, by info hash. */
export type Memberships = Map<string, Membership>

/** `offers` and `answer` are the frames that other members receive. */
export type SwarmRequest = { readonly hash: string } & (
  | {
      readonly kind: 'announce'
      readonly membership: Membership
      readonly offers: readonly string[]
      /** The position, among the other members, of the first one that gets an offer. */
      readonly cursor: number
    }
  | { readonly kind: 'answer'; readonly toPeerId: string; readonly answer: string }
  /** `stop` comes from the client, and gets a reply. `leave` means that its socket has closed. */
  | { readonly kind: 'stop' | 'leave' }
)

export type TrackerRequest =
  | SwarmRequest
  | { readonly kind: 'scrape'; readonly hashes: readonly string[] }
  | { readonly kind: 'failure'; readonly reply: string }

/** Info hashes and peer ids are 20 bytes long, encoded as one character per byte. */
const isId = (value: unknown): value is string => typeof value === 'string' && value.length === 20

/**
 * Turns a frame into a request, or returns undefined if the frame should be ignored. Updates
 * `memberships`, but reuses the same membership object if nothing has changed, so that callers can
 * skip saving it.
 */
export function readTrackerRequest(
  fields: JsonFields,
  memberships: Memberships,
  nowMs: number,
  random: Random,
): TrackerRequest | undefined {
  const { action, info_hash: hash, peer_id: peerId } = fields

  // A scrape without hashes lists no swarms, because anyone who learns a hash can join its swarm.
  if (action === 'scrape') {
    const requested: readonly unknown[] = Array.isArray(hash) ? hash : [hash]
    const hashes = requested.slice(0, TRACKER_SWARMS_MAX).filter(isId)
    return { kind: 'scrape', hashes: [...new Set(hashes)] }
  }

  if (action !== 'announce' || !isId(hash) || !isId(peerId)) {
    return createFailure('invalid action, info_hash or peer_id')
  }

  const previous = memberships.get(hash)

  // An answer to an offer also has the action `announce`. Only members may send one.
  if (fields.answer !== undefined) {
    return previous === undefined ? undefined : readAnswer(hash, previous.peerId, fields)
  }

  if (fields.event === 'stopped') {
    memberships.delete(hash)
    return { kind: 'stop', hash }
  }

  if (previous === undefined && memberships.size >= TRACKER_SWARMS_MAX) {
    return createFailure('too many swarms on this socket', hash)
  }

  const announce = createAnnounce({ hash, peerId, fields }, previous, nowMs, random)
  memberships.set(hash, announce.membership)
  return announce
}

/** Builds the request for a valid announce. It reuses `previous` if there is nothing to save. */
function createAnnounce(
  { hash, peerId, fields }: { hash: string; peerId: string; fields: JsonFields },
  previous: Membership | undefined,
  nowMs: number,
  random: Random,
): Extract<SwarmRequest, { kind: 'announce' }> {
  const offers = readOffers(hash, peerId, fields)

  // `left` is the number of bytes that the client has yet to download.
  const isSeeder = fields.left === 0 || fields.event === 'completed'

  // A cursor wraps around the list of members, so any number will do. We use only 28 bits, which
  // leaves it room to grow.
  const randomCursor = randomU32(random) >>> 4

  // After the warm-up, most announces change nothing. Their offers start at a random member, so
  // that there is no new cursor to save.
  const isSamePeer = previous?.peerId === peerId
  const isUnchanged = isSamePeer && previous.isSeeder === isSeeder
  if (isUnchanged && previous.announces >= TRACKER_WARM_UP.announces) {
    return { kind: 'announce', hash, membership: previous, offers, cursor: randomCursor }
  }

  // A client tends to send as many offers as last time, so this skips the members that got those.
  const lastCursor = previous?.cursor ?? randomCursor
  const cursor = lastCursor + offers.length

  const membership = {
    peerId,
    sinceMs: isSamePeer ? previous.sinceMs : nowMs,
    isSeeder,
    announces: (previous?.announces ?? 0) + 1,
    cursor,
  }

  return { kind: 'announce', hash, membership, offers, cursor }
}

function readAnswer(hash: string, peerId: string, fields: JsonFields): SwarmRequest | undefined {
  const answer = buildRelayFrame('answer', hash, peerId, fields)
  if (answer === undefined || !isId(fields.to_peer_id)) {
    return undefined
  }

  return { kind: 'answer', hash, toPeerId: fields.to_peer_id, answer }
}

/** Returns a frame for each valid offer of an announce. */
function readOffers(hash: string, peerId: string, { offers }: JsonFields): string[] {
  if (!Array.isArray(offers)) {
    return []
  }

  const frames: string[] = []
  for (const offer of offers.slice(0, TRACKER_OFFERS_MAX)) {
    const frame = buildRelayFrame('offer', hash, peerId, jsonFields(offer))
    if (frame !== undefined) {
      frames.push(frame)
    }
  }

  return frames
}

/**
 * Failures are sent with the action `announce`, because WebTorrent disconnects for minutes if a
 * frame has no known action.
 */
function createFailure(reason: string, hash?: string): TrackerRequest {
  return {
    kind: 'failure',
    reply: JSON.stringify({ action: 'announce', info_hash: hash, 'failure reason': reason }),
  }
}

/**
 * Builds the frame to relay, copying only the known fields. Returns undefined if any of them is
 * invalid.
 */
function buildRelayFrame(
  type: 'offer' | 'answer',
  hash: string,
  peerId: string,
  fields: JsonFields,
): string | undefined {
  const { sdp } = jsonFields(fields[type])
  const { offer_id } = fields
  const hasValidId = typeof offer_id === 'string' && offer_id.length <= ECHOED_ID_LENGTH_MAX
  if (typeof sdp !== 'string' || !hasValidId) {
    return undefined
  }

  const description = { type, sdp }

  // `stringify` omits whichever of `offer` and `answer` is undefined. This is faster than using a
  // computed key.
  return JSON.stringify({
    action: 'announce',
    info_hash: hash,
    peer_id: peerId,
    offer_id,
    offer: type === 'offer' ? description : undefined,
    answer: type === 'answer' ? description : undefined,
  })
}
