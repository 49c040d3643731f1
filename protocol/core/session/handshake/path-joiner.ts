// Lets the link between two peers use another *path*, a room or a data channel, without a new
// handshake. A path's *binding* is the description of it that both peers see.
//
// One peer sends a *join*, and the other answers with an *accept*. Both messages carry a MAC over
// the binding, made with a secret from the handshake.
//
// Each join gives the path a new number (the `path` fields below), from which its keys are derived.
// The handshake's path has 0, the initiator's joins take 2, 4, 6 and so on, and the responder's
// take 1, 3, 5. So no number, and therefore no key, is used twice.

import { concat, equalBytes, Reader } from '../../base/bytes.ts'
import { equalMacs } from '../../crypto/equal-macs.ts'
import type { Suite } from '../../crypto/suite.ts'
import { type Binding, encodeBinding } from './channel-binding.ts'
import { encodeHeader, RANDOM_BYTES } from './header.ts'
import { expand } from './key-schedule.ts'
import { ACCEPT_LABEL, JOIN_LABEL } from './labels.ts'
import { HEADER_BYTES, isMessage, LINK_ID_BYTES, PREFIX_BYTES } from './layout.ts'
import { takeSecret, wipe } from './secrets.ts'
import { type Dropped, dropped, otherRole, type Role, type Session } from './session.ts'

/** The number of the path on which the handshake ran. */
export const FIRST_PATH = 0
const PATH_NUMBER_MAX = 0xffff
/**
 * Maximum number of paths for which we remember the last join. To prevent replays, a join on a
 * path that we do not remember must use a higher path number than all the joins that we have
 * forgotten.
 */
const REMEMBERED_PATHS_MAX = 8

/** Each role's number in the derivation of MAC keys. It is also the parity of its path numbers. */
const ROLE_NUMBER = { initiator: 0, responder: 1 } as const

/** The parts of a session that are needed to join a path. */
export type SessionToExtend = Pick<Session, 'role' | 'id' | 'paths'>

export type PathJoinResult =
  /**
   * `accept` is the message to send back. `isRepeat` is true if the peer repeated its join because
   * our answer was lost.
   */
  | {
      readonly kind: 'accepted'
      readonly accept: Uint8Array
      readonly path: number
      readonly isRepeat: boolean
    }
  | Dropped

/** A join that is waiting for the peer's response. */
export interface PendingJoin {
  readonly path: number
  /** The host sends this message, and repeats it until an answer arrives. */
  readonly message: Uint8Array
  /** Handles the peer's answer. Invalid input results in a drop, never in a rejection. */
  receive(bytes: Uint8Array): Promise<{ readonly kind: 'joined'; readonly path: number } | Dropped>
}

interface SentJoin {
  readonly path: number
  /** The path's encoded binding. */
  readonly binding: Uint8Array
  readonly message: Uint8Array
}

interface AcceptedJoin {
  /** The path's encoded binding. */
  readonly binding: Uint8Array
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
  #nextPathNumber: number
  /**
   * The last accepted join of each path. They are tracked separately, because simultaneous joins
   * on different paths may arrive in any order.
   */
  #acceptedJoins: readonly AcceptedJoin[] = []
  /** Path numbers up to this one are rejected on paths that are not in `#acceptedJoins`. */
  #highestForgottenPathNumber = FIRST_PATH

  /** Takes ownership of the session's path secret. */
  constructor(suite: Suite, { role, id, paths: pathSecret }: SessionToExtend) {
    this.#suite = suite
    this.#role = role
    this.#linkId = id.slice()
    this.#pathSecret = takeSecret(pathSecret)
    this.#nextPathNumber = FIRST_PATH + (role === 'initiator' ? 2 : 1)
  }

  /**
   * Creates our join for a new path. Returns undefined if the link is closed, or has used all its
   * path numbers.
   */
  async start(pathBinding: Binding): Promise<PendingJoin | undefined> {
    const path = this.#nextPathNumber
    if (path > PATH_NUMBER_MAX) {
      return undefined
    }

    this.#nextPathNumber += 2

    const binding = await encodeBinding(this.#suite.hash, pathBinding)
    const prefix = writePathPrefix('join', path, this.#linkId, this.#suite.random(RANDOM_BYTES))
    const mac = await this.#computeMac(JOIN_LABEL, this.#role, binding, prefix)
    if (mac === undefined) {
      return undefined
    }

    const message = concat([prefix, mac])
    return {
      path,
      message,
      receive: (bytes) => this.#verifyAccept(bytes, { path, binding, message }),
    }
  }

  async #verifyAccept(bytes: Uint8Array, { path, binding, message }: SentJoin) {
    // The copy stays intact if the caller reuses its buffer while we await.
    const accept = readPathMessage('accept', bytes.slice())
    if (accept === undefined) {
      return dropped('malformed')
    }

    if (accept.path !== path || !equalBytes(accept.link, this.#linkId)) {
      return dropped('unexpected')
    }

    const expectedMac = await this.#computeMac(
      ACCEPT_LABEL,
      this.#role,
      binding,
      message,
      accept.prefix,
    )
    if (expectedMac === undefined || !equalMacs(expectedMac, accept.mac)) {
      return dropped('mac')
    }

    return { kind: 'joined' as const, path }
  }

  /** Handles a join from the peer. Invalid input results in a drop, never in a rejection. */
  async receive(bytes: Uint8Array, pathBinding: Binding): Promise<PathJoinResult> {
    const received = bytes.slice() // We keep it, and the caller may reuse its buffer.
    const join = readPathMessage('join', received)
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

    const binding = await encodeBinding(this.#suite.hash, pathBinding)
    const expectedMac = await this.#computeMac(JOIN_LABEL, joinerRole, binding, join.prefix)
    if (expectedMac === undefined || !equalMacs(expectedMac, join.mac)) {
      return dropped('mac')
    }

    // The peer repeats its join if our answer was lost.
    const previous = this.#lastJoinOn(binding)
    if (previous !== undefined && equalBytes(received, previous.join)) {
      return { kind: 'accepted', accept: previous.accept, path: previous.path, isRepeat: true }
    }

    const prefix = writePathPrefix('accept', path, this.#linkId, this.#suite.random(RANDOM_BYTES))
    const acceptMac = await this.#computeMac(ACCEPT_LABEL, joinerRole, binding, received, prefix)
    if (acceptMac === undefined) {
      return dropped('unexpected')
    }

    // This is checked after the last `await`, so that two concurrent joins cannot both get the same
    // path number.
    if (this.#isReplayed(path, binding)) {
      return dropped('replayed')
    }

    const accept = concat([prefix, acceptMac])
    this.#remember({ binding, path, join: received, accept })
    return { kind: 'accepted', accept, path, isRepeat: false }
  }

  close(): void {
    wipe(this.#pathSecret)
    this.#pathSecret = undefined
  }

  #lastJoinOn(binding: Uint8Array): AcceptedJoin | undefined {
    return this.#acceptedJoins.find((join) => equalBytes(join.binding, binding))
  }

  /** A path number must be higher than the last one on its path, and unused on all others. */
  #isReplayed(path: number, binding: Uint8Array): boolean {
    const lastPathNumber = this.#lastJoinOn(binding)?.path ?? this.#highestForgottenPathNumber
    return path <= lastPathNumber || this.#acceptedJoins.some((join) => join.path === path)
  }

  /** Replaces the path's last join, and forgets the oldest paths if there are too many. */
  #remember(latest: AcceptedJoin): void {
    const onOtherPaths = this.#acceptedJoins.filter(
      (join) => !equalBytes(join.binding, latest.binding),
    )
    const joins = [...onOtherPaths, latest]

    for (const forgotten of joins.slice(0, -REMEMBERED_PATHS_MAX)) {
      this.#highestForgottenPathNumber = Math.max(this.#highestForgottenPathNumber, forgotten.path)
    }
    this.#acceptedJoins = joins.slice(-REMEMBERED_PATHS_MAX)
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
interface PathMessage {
  readonly path: number
  readonly link: Uint8Array
  /** Everything before the MAC. */
  readonly prefix: Uint8Array
  readonly mac: Uint8Array
}

/** Returns the part of a join or an accept that precedes its MAC. */
export function writePathPrefix(
  type: 'join' | 'accept',
  path: number,
  link: Uint8Array,
  random: Uint8Array,
): Uint8Array {
  return concat([encodeHeader(type), Uint8Array.of(path >>> 8, path), link, random])
}

export function readPathMessage(
  type: 'join' | 'accept',
  bytes: Uint8Array,
): PathMessage | undefined {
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
