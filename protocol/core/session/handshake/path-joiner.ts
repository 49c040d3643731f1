// Adds a path to a link without another handshake. Each peer uses the link's path secret to compute
// a MAC over the new channel's binding, and sends that MAC. The initiator assigns even path numbers
// and the responder odd ones. No number is used twice, so records on different paths never share a
// key.
//
// A *link* is the connection between two peers, and a *path* is one route that it can use, such as
// a room or a data channel. A *binding* identifies that route (channel-binding.ts). The request is
// called a *join*, and its answer an *accept*.

import { concat, equalBytes, Reader } from '../../base/bytes.ts'
import { equalMacs } from '../../crypto/equal-macs.ts'
import type { Suite } from '../../crypto/suite.ts'
import { type Binding, encodeBinding } from './channel-binding.ts'
import { encodeHeader, RANDOM_BYTES } from './header.ts'
import { expand, PATH_ACCEPT, PATH_JOIN, takeSecret, wipe } from './key-schedule.ts'
import { HEADER_BYTES, isMessage, LINK_ID_BYTES, PREFIX_BYTES } from './layout.ts'
import { type Dropped, dropped, otherRole, type Role, type Session } from './session.ts'

/** The number of the path on which the handshake ran. */
export const FIRST_PATH = 0
const PATH_MAX = 0xffff
/**
 * Maximum number of channels for which we remember the last join. To prevent replays, a join on a
 * channel that we do not remember must use a higher path number than all the joins that we have
 * forgotten.
 */
const CHANNELS_MAX = 8

/** Each role's number in the derivation of MAC keys. It is also the parity of its path numbers. */
const ROLE_NUMBER = { initiator: 0, responder: 1 } as const

/** The parts of a session that are needed to join a path. */
export type Joinable = Pick<Session, 'role' | 'id' | 'paths'>

export type PathJoinResult =
  /** `again` is true if the peer repeated its join because our answer was lost. */
  | {
      readonly kind: 'accepted'
      readonly accept: Uint8Array
      readonly path: number
      readonly again: boolean
    }
  | Dropped

/** A join that is waiting for the peer's response. */
export interface Join {
  readonly path: number
  /** The host sends this message, and repeats it until an answer arrives. */
  readonly message: Uint8Array
  /** Handles the peer's answer. Invalid input results in a drop, never in a rejection. */
  receive(bytes: Uint8Array): Promise<{ readonly kind: 'joined'; readonly path: number } | Dropped>
}

interface SentJoin {
  readonly path: number
  readonly channel: Uint8Array
  readonly message: Uint8Array
}

interface AcceptedJoin {
  /** The encoded binding of the channel on which the join arrived. */
  readonly channel: Uint8Array
  readonly path: number
  /** The peer's message, and our answer, which we repeat if the same join arrives again. */
  readonly join: Uint8Array
  readonly accept: Uint8Array
}

export class PathJoiner {
  readonly #suite: Suite
  readonly #role: Role
  readonly #linkId: Uint8Array
  /** Undefined after `close()`. */
  #pathSecret: Uint8Array | undefined
  #nextPath: number
  /**
   * The last accepted join of each channel. They are tracked separately, because simultaneous joins
   * on different channels may arrive in any order.
   */
  #acceptedJoins: readonly AcceptedJoin[] = []
  /** Path numbers up to this one are rejected on channels that are not in `#acceptedJoins`. */
  #highestForgottenPath = FIRST_PATH

  /** Takes ownership of the session's path secret. */
  constructor(suite: Suite, session: Joinable) {
    this.#suite = suite
    this.#role = session.role
    this.#linkId = session.id.slice()
    this.#pathSecret = takeSecret(session.paths)
    this.#nextPath = FIRST_PATH + (session.role === 'initiator' ? 2 : 1)
  }

  /**
   * Creates our join for a new path. Returns undefined if the link is closed, or has used all its
   * path numbers.
   */
  async start(binding: Binding): Promise<Join | undefined> {
    const path = this.#nextPath
    if (path > PATH_MAX) {
      return undefined
    }
    this.#nextPath += 2

    const channel = await encodeBinding(this.#suite.hash, binding)
    const prefix = writeJoinPrefix('join', path, this.#linkId, this.#suite.random(RANDOM_BYTES))
    const mac = await this.#computeMac(PATH_JOIN, this.#role, channel, prefix)
    if (mac === undefined) {
      return undefined
    }

    const message = concat([prefix, mac])
    return {
      path,
      message,
      receive: (bytes) => this.#verifyAccept(bytes, { path, channel, message }),
    }
  }

  async #verifyAccept(bytes: Uint8Array, { path, channel, message }: SentJoin) {
    const accept = readJoining('accept', bytes.slice())
    if (accept === undefined) {
      return dropped('malformed')
    }

    if (accept.path !== path || !equalBytes(accept.link, this.#linkId)) {
      return dropped('unexpected')
    }

    const expectedMac = await this.#computeMac(
      PATH_ACCEPT,
      this.#role,
      channel,
      message,
      accept.prefix,
    )
    if (expectedMac === undefined || !equalMacs(expectedMac, accept.mac)) {
      return dropped('mac')
    }

    return { kind: 'joined' as const, path }
  }

  /** Handles a join from the peer. Invalid input results in a drop, never in a rejection. */
  async receive(bytes: Uint8Array, binding: Binding): Promise<PathJoinResult> {
    const received = bytes.slice()
    const join = readJoining('join', received)
    if (join === undefined) {
      return dropped('malformed')
    }

    const { path } = join
    const joinerRole = otherRole(this.#role)
    const isForThisLink = equalBytes(join.link, this.#linkId)
    const isPeersPathNumber = path % 2 === ROLE_NUMBER[joinerRole]
    if (!isForThisLink || !isPeersPathNumber) {
      return dropped('unexpected')
    }

    const channel = await encodeBinding(this.#suite.hash, binding)
    const expectedMac = await this.#computeMac(PATH_JOIN, joinerRole, channel, join.prefix)
    if (expectedMac === undefined || !equalMacs(expectedMac, join.mac)) {
      return dropped('mac')
    }

    // The peer repeats its join if our answer was lost.
    const previous = this.#lastJoinOn(channel)
    if (previous !== undefined && equalBytes(received, previous.join)) {
      return { kind: 'accepted', accept: previous.accept, path: previous.path, again: true }
    }

    const prefix = writeJoinPrefix('accept', path, this.#linkId, this.#suite.random(RANDOM_BYTES))
    const acceptMac = await this.#computeMac(PATH_ACCEPT, joinerRole, channel, received, prefix)
    if (acceptMac === undefined) {
      return dropped('unexpected')
    }

    // This is checked after the last `await`, so that two concurrent joins cannot both get the same
    // path number.
    if (this.#isReplayed(path, channel)) {
      return dropped('replayed')
    }

    const accept = concat([prefix, acceptMac])
    this.#remember({ channel, path, join: received, accept })
    return { kind: 'accepted', accept, path, again: false }
  }

  close(): void {
    wipe(this.#pathSecret)
    this.#pathSecret = undefined
  }

  #lastJoinOn(channel: Uint8Array): AcceptedJoin | undefined {
    return this.#acceptedJoins.find((join) => equalBytes(join.channel, channel))
  }

  /** A path number must be higher than the last one on its channel, and unused on all others. */
  #isReplayed(path: number, channel: Uint8Array): boolean {
    const lastPath = this.#lastJoinOn(channel)?.path ?? this.#highestForgottenPath
    return path <= lastPath || this.#acceptedJoins.some((join) => join.path === path)
  }

  /** Replaces the channel's last join, and forgets the oldest channels if there are too many. */
  #remember(latest: AcceptedJoin): void {
    const onOtherChannels = this.#acceptedJoins.filter(
      (join) => !equalBytes(join.channel, latest.channel),
    )
    const joins = [...onOtherChannels, latest]

    for (const forgotten of joins.slice(0, -CHANNELS_MAX)) {
      this.#highestForgottenPath = Math.max(this.#highestForgottenPath, forgotten.path)
    }
    this.#acceptedJoins = joins.slice(-CHANNELS_MAX)
  }

  /** Returns undefined after `close()`, because anyone can compute a MAC with an erased key. */
  async #computeMac(label: Uint8Array, joinerRole: Role, ...parts: readonly Uint8Array[]) {
    const { hash } = this.#suite
    if (this.#pathSecret === undefined) {
      return undefined
    }

    const key = await expand(hash, this.#pathSecret, label, Uint8Array.of(ROLE_NUMBER[joinerRole]))
    const mac = await hash.hmac(key, ...parts)
    wipe(key)

    // The link may have closed in the meantime.
    return this.#pathSecret === undefined ? undefined : mac
  }
}

/** A join or an accept. The two have the same layout. */
interface JoinMessage {
  readonly path: number
  readonly link: Uint8Array
  /** Everything before the MAC. */
  readonly prefix: Uint8Array
  readonly mac: Uint8Array
}

/** Returns the part of a join or an accept that precedes its MAC. */
export function writeJoinPrefix(
  type: 'join' | 'accept',
  path: number,
  link: Uint8Array,
  random: Uint8Array,
): Uint8Array {
  return concat([encodeHeader(type), Uint8Array.of(path >>> 8, path), link, random])
}

export function readJoining(type: 'join' | 'accept', bytes: Uint8Array): JoinMessage | undefined {
  if (!isMessage(type, bytes)) {
    return undefined
  }

  const reader = new Reader(bytes.subarray(HEADER_BYTES))
  const path = reader.u16()
  const link = reader.bytes(LINK_ID_BYTES)

  return {
    path,
    link,
    prefix: bytes.subarray(0, PREFIX_BYTES[type]),
    mac: bytes.subarray(PREFIX_BYTES[type]),
  }
}
