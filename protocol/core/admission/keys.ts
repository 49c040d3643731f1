// Derives the edge's keys from its secret: one key for passes, and one key per day for challenges.
//
// A *pass* is a client's ticket for the edge (pass.ts), and a *challenge* is what the client must
// answer to get one (challenge.ts). Both end in a MAC under one of these keys.

import { BoundedMap } from '../base/bounded-map.ts'
import { utf8, Writer } from '../base/bytes.ts'
import { DAY_MS } from '../base/units.ts'
import { CHALLENGE_KEY_LABEL, EDGE_SECRET_LABEL, PASS_KEY_LABEL } from '../crypto/contexts.ts'
import { type Hash, SIZES } from '../crypto/suite.ts'

/** Minimum length of a secret, so that it cannot be guessed. Each character is at least a byte. */
export const SECRET_BYTES_MIN = 32
export const MAC_BYTES = 16

/**
 * A challenge is valid for ten minutes, so at most two daily keys are in use. The extra entries are
 * for tests that change the clock.
 */
const DAILY_KEYS_MAX = 4

export interface EdgeKeys {
  readonly pass: Uint8Array
  /** Returns the challenge key for the day that contains this time. */
  challenge(timeMs: number): Promise<Uint8Array>
}

/**
 * The current keys are used for signing. The keys from before the last rotation are still accepted.
 */
export interface KeyRing {
  readonly current: EdgeKeys
  readonly previous?: EdgeKeys | undefined
}

/**
 * Returns the secret's bytes, or undefined if it is too short. Any text will do, because the secret
 * is only hashed.
 */
export function parseSecret(text: string): Uint8Array | undefined {
  return text.length < SECRET_BYTES_MIN ? undefined : utf8(text)
}

export async function edgeKeys(hash: Hash, secret: Uint8Array): Promise<EdgeKeys> {
  if (secret.length < SECRET_BYTES_MIN) {
    throw new RangeError(`the edge's secret must have at least ${SECRET_BYTES_MIN} bytes`)
  }

  const root = await hash.extract(EDGE_SECRET_LABEL, secret)

  // Cache values rather than promises. In a Worker, a promise created by one request may never
  // resolve for another.
  const dailyKeys = new BoundedMap<number, Uint8Array>(DAILY_KEYS_MAX)
  return {
    pass: await hash.expand(root, PASS_KEY_LABEL, SIZES.hash),
    challenge: async (timeMs) => {
      const day = Math.floor(timeMs / DAY_MS)
      const cached = dailyKeys.get(day)
      if (cached !== undefined) {
        return cached
      }

      const info = new Writer().bytes(CHALLENGE_KEY_LABEL).u32(day).done()
      const key = await hash.expand(root, info, SIZES.hash)
      dailyKeys.set(day, key)

      return key
    },
  }
}

/**
 * Throws a RangeError if the secret is too short. The error names the setting but omits its value,
 * which may be a part of a real secret.
 */
export function secretBytes(name: string, text: string): Uint8Array {
  const bytes = parseSecret(text)
  if (bytes === undefined) {
    throw new RangeError(`${name} must have at least ${SECRET_BYTES_MIN} characters`)
  }

  return bytes
}

export function optionalSecret(name: string, text: string | undefined): Uint8Array | undefined {
  return text ? secretBytes(name, text) : undefined
}

/** Returns the keys with which a MAC may have been made, newest first. */
export function acceptedKeys({ current, previous }: KeyRing): readonly EdgeKeys[] {
  return previous === undefined ? [current] : [current, previous]
}

/** Returns the truncated HMAC with which passes and challenges end. */
export async function mac(hash: Hash, key: Uint8Array, ...parts: readonly Uint8Array[]) {
  const digest = await hash.hmac(key, ...parts)
  return digest.subarray(0, MAC_BYTES)
}
