// Our presence in one room: merges changes, and sends the newest state as often as is useful.

import { WaypostError } from '../../../protocol/core/errors.ts'
import { encodeCbor } from '../../../protocol/core/wire/cbor.ts'
import { nowMs, oncePerMicrotask } from '../machine-runner.ts'

/** Bytes of a presence. It is sent whole with each change, and fits into the room's roster. Above this: `too-large`. */
const PRESENCE_BYTES_MAX = 960
/** Changes are at least this far apart: 60 a second, as screens show them. Faster changes are merged. */
const INTERVAL_MS = 1_000 / 60
/** In a room where everyone moves at once, the edge passes on at most this many changes a second. */
const DELIVERIES_PER_SECOND = 5_000
/** However large the room, changes are not further apart than this. */
const INTERVAL_MAX_MS = 2_000
/** Changes may be lost, except one in this time and the last one. So a lost packet holds up no cursor. */
const RELIABLE_INTERVAL_MS = 250

export class OwnPresence<Presence extends object> {
  #value: Partial<Presence> = {}
  #version = 0
  #sentVersion = 0
  #reliableVersion = 0
  #sentAtMs = 0
  #reliableAtMs = 0
  #timer: ReturnType<typeof setTimeout> | undefined
  /** Members of the room if the edge passes on each change, else 0. */
  relayedTo = 0
  /** Several changes of one turn leave together. */
  readonly #endTurn = oncePerMicrotask(() => this.#advance())
  readonly #room: string
  readonly #send: (bytes: Uint8Array, isReliable: boolean) => void

  constructor(room: string, send: (bytes: Uint8Array, isReliable: boolean) => void) {
    this.#room = room
    this.#send = send
  }

  get value(): Partial<Presence> {
    return this.#value
  }

  /** The whole state, as everyone receives it. The version grows with each change. */
  get bytes(): Uint8Array {
    return encodeCbor([this.#room, '', this.#version, this.#value], 'presence')
  }

  /** Like `bytes`, and asks for the presence of the receiver. */
  get question(): Uint8Array {
    return encodeCbor([this.#room, '', this.#version, this.#value, true], 'presence')
  }

  /** The same for the roster, which has a room of its own. */
  get rosterBytes(): Uint8Array {
    return encodeCbor([this.#version, this.#value], 'presence')
  }

  update(changes: Partial<Presence>): void {
    this.#value = mergePresence(this.#value, changes)
    this.#version++
    this.#endTurn()
  }

  close(): void {
    clearTimeout(this.#timer)
    this.#reliableVersion = Number.POSITIVE_INFINITY
  }

  /** Until the next sending is due. Infinity if everyone has the newest state. */
  get #waitMs(): number {
    if (this.#version <= this.#reliableVersion) return Number.POSITIVE_INFINITY
    const isNew = this.#version > this.#sentVersion
    const dueAtMs = isNew ? this.#sentAtMs + this.#intervalMs : this.#reliableAtMs + RELIABLE_INTERVAL_MS
    return dueAtMs - nowMs()
  }

  get #intervalMs(): number {
    const relayedMs = (this.relayedTo ** 2 * 1_000) / DELIVERIES_PER_SECOND
    return Math.min(Math.max(INTERVAL_MS, relayedMs), INTERVAL_MAX_MS)
  }

  #advance(): void {
    clearTimeout(this.#timer)
    if (this.#waitMs <= 0) this.#flush()
    const waitMs = this.#waitMs
    if (waitMs < Number.POSITIVE_INFINITY)
      this.#timer = setTimeout(() => this.#advance(), Math.max(0, waitMs))
  }

  #flush(): void {
    this.#sentAtMs = nowMs()
    this.#sentVersion = this.#version
    const isReliable = this.#sentAtMs - this.#reliableAtMs >= RELIABLE_INTERVAL_MS
    if (isReliable) {
      this.#reliableAtMs = this.#sentAtMs
      this.#reliableVersion = this.#version
    }
    this.#send(this.bytes, isReliable)
  }
}

/** Throws if the result is no presence, or too large. */
export function mergePresence<Presence extends object>(
  value: Partial<Presence>,
  changes: Partial<Presence>,
): Partial<Presence> {
  if (typeof changes !== 'object' || changes === null) throw new TypeError('presence must be an object')
  const merged = { ...value, ...changes }
  const size = encodeCbor([merged], 'presence').length
  if (size > PRESENCE_BYTES_MAX)
    throw new WaypostError(
      'too-large',
      `presence has ${size} bytes; at most ${PRESENCE_BYTES_MAX} are allowed`,
    )
  return merged
}
