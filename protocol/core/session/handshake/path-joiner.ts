// Adds a path to a link without another handshake. Each peer uses the link's path secret to compute
// a MAC over the new channel's binding, and sends that MAC. The initiator assigns even path numbers
// and the responder odd ones. No number is used twice, so records on different paths never share a
// key.

import { concat, equalBytes, Reader } from '../../base/bytes.ts'
import { equalMacs } from '../../crypto/equal-macs.ts'
import type { Suite } from '../../crypto/suite.ts'
import { type Binding, encodeBinding } from './channel-binding.ts'
import { head, RANDOM_BYTES } from './header.ts'
import { expand, PATH_ACCEPT, PATH_JOIN, takeSecret, wipe } from './key-schedule.ts'
import { COVERED, HEAD, isMessage, LINK_ID_BYTES } from './layout.ts'
import { type Dropped, dropped, other, type Role, type Session } from './session.ts'

/** The number of the path on which the handshake ran. */
export const FIRST_PATH = 0
const PATH_MAX = 0xffff
/**
 * Maximum number of channels for which we remember the last join. To prevent replays, a join on a
 * channel that we do not remember must use a higher path number than all the joins that we have
 * forgotten.
 */
const CHANNELS_MAX = 8

/** The parts of a session that are needed to join a path. */
export type Joinable = Pick<Session, 'role' | 'link' | 'paths'>

export type JoinAnswer =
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

interface Accepted {
  readonly channel: Uint8Array
  readonly path: number
  readonly join: Uint8Array
  readonly accept: Uint8Array
}

export class PathJoiner {
  readonly #suite: Suite
  readonly #link: Omit<Joinable, 'paths'>
  #key: Uint8Array | undefined
  #next: number
  /**
   * The last accepted join of each channel. They are tracked separately, because simultaneous joins
   * on different channels may arrive in any order.
   */
  #accepted: readonly Accepted[] = []
  /** Path numbers up to this one are rejected on channels that are not in `#accepted`. */
  #over = FIRST_PATH

  /** Takes ownership of the session's path secret. */
  constructor(suite: Suite, session: Joinable) {
    this.#suite = suite
    this.#link = { role: session.role, link: session.link.slice() }
    this.#key = takeSecret(session.paths)
    this.#next = FIRST_PATH + (session.role === 'initiator' ? 2 : 1)
  }

  /** Returns undefined if the link is closed, or has used all its path numbers. */
  async start(binding: Binding): Promise<Join | undefined> {
    const path = this.#next
    if (path > PATH_MAX) {
      return undefined
    }

    this.#next += 2
    const channel = await encodeBinding(this.#suite.hash, binding)
    const covered = coveredJoining('join', path, this.#link.link, this.#suite.random(RANDOM_BYTES))
    const made = await this.#mac(PATH_JOIN, this.#link.role, channel, covered)
    if (made === undefined) {
      return undefined
    }

    const message = concat([covered, made])
    const receive = async (bytes: Uint8Array) => {
      const accept = readJoining('accept', bytes.slice())
      if (accept === undefined) {
        return dropped('malformed')
      }

      if (accept.path !== path || !equalBytes(accept.link, this.#link.link)) {
        return dropped('unexpected')
      }

      const mac = await this.#mac(PATH_ACCEPT, this.#link.role, channel, message, accept.covered)
      if (mac === undefined || !equalMacs(mac, accept.mac)) {
        return dropped('mac')
      }

      return { kind: 'joined' as const, path }
    }

    return { path, message, receive }
  }

  /** Handles a join from the peer. Invalid input results in a drop, never in a rejection. */
  async receive(bytes: Uint8Array, binding: Binding): Promise<JoinAnswer> {
    const received = bytes.slice()
    const join = readJoining('join', received)
    if (join === undefined) {
      return dropped('malformed')
    }

    if (!equalBytes(join.link, this.#link.link)) {
      return dropped('unexpected')
    }

    const joiner = other(this.#link.role)
    if (join.path % 2 !== (joiner === 'initiator' ? 0 : 1)) {
      return dropped('unexpected')
    }

    const channel = await encodeBinding(this.#suite.hash, binding)
    const mac = await this.#mac(PATH_JOIN, joiner, channel, join.covered)
    if (mac === undefined || !equalMacs(mac, join.mac)) {
      return dropped('mac')
    }

    const before = this.#on(channel)
    if (before !== undefined && equalBytes(received, before.join)) {
      return { kind: 'accepted', accept: before.accept, path: before.path, again: true }
    }

    const covered = coveredJoining(
      'accept',
      join.path,
      this.#link.link,
      this.#suite.random(RANDOM_BYTES),
    )

    const proof = await this.#mac(PATH_ACCEPT, joiner, channel, received, covered)
    if (proof === undefined) {
      return dropped('unexpected')
    }

    const accept = concat([covered, proof])

    // This is checked after the last `await`, so that two concurrent joins cannot both get the same
    // path number.
    if (join.path <= (this.#on(channel)?.path ?? this.#over)) {
      return dropped('replayed')
    }

    if (this.#accepted.some(({ path }) => path === join.path)) {
      return dropped('replayed')
    }

    this.#remember({ channel, path: join.path, join: received, accept })
    return { kind: 'accepted', accept, path: join.path, again: false }
  }

  #on(channel: Uint8Array): Accepted | undefined {
    return this.#accepted.find((accepted) => equalBytes(accepted.channel, channel))
  }

  #remember(latest: Accepted): void {
    const others = this.#accepted.filter(
      (accepted) => !equalBytes(accepted.channel, latest.channel),
    )
    const all = [...others, latest]
    for (const { path } of all.slice(0, -CHANNELS_MAX)) {
      this.#over = Math.max(this.#over, path)
    }

    this.#accepted = all.slice(-CHANNELS_MAX)
  }

  close(): void {
    wipe(this.#key)
    this.#key = undefined
  }

  /** Returns undefined after `close()`, because anyone can compute a MAC with an erased key. */
  async #mac(label: Uint8Array, joiner: Role, ...parts: readonly Uint8Array[]) {
    const { hash } = this.#suite
    if (this.#key === undefined) {
      return undefined
    }

    const key = await expand(hash, this.#key, label, Uint8Array.of(joiner === 'initiator' ? 0 : 1))
    const mac = await hash.hmac(key, ...parts)
    wipe(key)

    return this.#key === undefined ? undefined : mac
  }
}

/** A join and its answer have the same layout. */
interface Joining {
  readonly path: number
  readonly link: Uint8Array
  readonly covered: Uint8Array
  readonly mac: Uint8Array
}

export function coveredJoining(
  type: 'join' | 'accept',
  path: number,
  link: Uint8Array,
  random: Uint8Array,
): Uint8Array {
  return concat([head(type), Uint8Array.of(path >>> 8, path), link, random])
}

export function readJoining(type: 'join' | 'accept', bytes: Uint8Array): Joining | undefined {
  if (!isMessage(type, bytes)) {
    return undefined
  }

  const reader = new Reader(bytes.subarray(HEAD))
  const path = reader.u16()
  const link = reader.bytes(LINK_ID_BYTES)

  return {
    path,
    link,
    covered: bytes.subarray(0, COVERED[type]),
    mac: bytes.subarray(COVERED[type]),
  }
}
