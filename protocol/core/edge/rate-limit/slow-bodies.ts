// Limits the requests whose bodies are slow to arrive. Such a request costs its sender almost
// nothing, but holds a connection and the bytes that it has sent so far.
//
// A body that arrives promptly is never counted here, so an attacker cannot block the ordinary
// requests of anyone, not even of those who share its address.

import { KIB } from '../../base/units.ts'

/** A body counts as slow after this long. */
export const PROMPT_BODY_MS = 1_000
/** This is enough for several people behind one address who upload attachments on a slow link. */
export const SLOW_BODIES_PER_ADDRESS_MAX = 32
/** The limit for one isolate. */
export const SLOW_BODIES_MAX = 256
/**
 * Once half of `SLOW_BODIES_MAX` is in use, an address may have only this many slow bodies, so that
 * a few addresses cannot take the rest.
 */
const CROWDED_PER_ADDRESS_MAX = 2

const DEADLINE_MS = { min: 10_000, max: 300_000 }
/** The slowest upload that meets its deadline. */
const BYTES_PER_SECOND_MIN = 2 * KIB

/** Returns how long a slow body of this length may take. */
export function bodyDeadlineMs(bytes: number): number {
  const transferMs = Math.ceil((1_000 * bytes) / BYTES_PER_SECOND_MIN)
  return Math.min(DEADLINE_MS.max, DEADLINE_MS.min + transferMs)
}

export interface SlowBody {
  readonly address: string
  readonly untilMs: number
}

export class SlowBodies {
  readonly #bodies = new Set<SlowBody>()

  /** Counts the body until it is removed or its deadline passes. Returns false if it is refused. */
  add(body: SlowBody, nowMs: number): boolean {
    let sameAddressCount = 0
    for (const other of this.#bodies) {
      // The runtime may cancel a request before it calls `remove`, so we also drop expired entries
      // here.
      if (other.untilMs <= nowMs) {
        this.#bodies.delete(other)
      } else if (other.address === body.address) {
        sameAddressCount++
      }
    }

    const { size } = this.#bodies
    const isHalfFull = size >= SLOW_BODIES_MAX / 2
    const addressMax = isHalfFull ? CROWDED_PER_ADDRESS_MAX : SLOW_BODIES_PER_ADDRESS_MAX
    if (size >= SLOW_BODIES_MAX || sameAddressCount >= addressMax) {
      return false
    }

    this.#bodies.add(body)
    return true
  }

  remove(body: SlowBody): void {
    this.#bodies.delete(body)
  }
}
