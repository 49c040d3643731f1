// Derives the edge's keys from its secret: one key for passes, and one key per day for challenges.

import { BoundedMap } from '../base/containers/bounded-map.ts'
import { utf8, Writer } from '../base/formats/bytes.ts'
import { DAY_MS } from '../base/units.ts'
import { CHALLENGE_KEY_LABEL, EDGE_SECRET_LABEL, PASS_KEY_LABEL } from '../crypto/contexts.ts'
import { type Hash, SIZES } from '../crypto/suite.ts'

/** Minimum length of a secret in characters, so that it cannot be guessed. */
export const SECRET_LENGTH_MIN = 32
export const MAC_BYTES = 16

/** A challenge is valid for ten minutes, so only today's and yesterday's keys are in use. */
const DAILY_KEYS_MAX = 2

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
 * Converts the value of the setting `name` to a secret. Any text will do if it is long enough,
 * because it is only hashed. The error omits the value, which may be a part of a real secret.
 */
export function secretBytes(name: string, text: string): Uint8Array {
  if (text.length < SECRET_LENGTH_MIN) {
    throw new RangeError(`${name} must have at least ${SECRET_LENGTH_MIN} characters`)
  }

  return utf8(text)
}

/** Like `secretBytes`, for a setting that may be missing or empty. */
export function optionalSecret(name: string, text: string | undefined): Uint8Array | undefined {
  return text ? secretBytes(name, text) : undefined
}

/** `secret` comes from `secretBytes`. */
export async function edgeKeys(hash: Hash, secret: Uint8Array): Promise<EdgeKeys> {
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

/** Returns the keys with which a MAC may have been made, newest first. */
export function acceptedKeys({ current, previous }: KeyRing): readonly EdgeKeys[] {
  return previous === undefined ? [current] : [current, previous]
}

/** Returns the truncated HMAC with which passes and challenges end. */
export async function mac(hash: Hash, key: Uint8Array, ...parts: readonly Uint8Array[]) {
  const digest = await hash.hmac(key, ...parts)
  return digest.subarray(0, MAC_BYTES)
}
