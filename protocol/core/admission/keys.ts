// Derives the edge's keys from its secret: one key for passes, and one key per day for challenges.

import { BoundedMap } from '../base/bounded-map.ts'
import { Writer } from '../base/bytes.ts'
import { fromBase64url } from '../base/encoding.ts'
import { DAY_MS } from '../base/units.ts'
import { CHALLENGE_KEY_LABEL, EDGE_SECRET_LABEL, PASS_KEY_LABEL } from '../crypto/contexts.ts'
import { type Hash, SIZES } from '../crypto/suite.ts'

/** Minimum length of a secret, so that it cannot be guessed. In base64url, 32 bytes take 43 characters. */
export const SECRET_BYTES_MIN = 32
export const MAC_BYTES = 16

/**
 * A challenge is valid for ten minutes, so at most two daily keys are in use. The extra entries are for tests that
 * change the clock.
 */
const DAILY_KEYS_MAX = 4

export interface EdgeKeys {
  readonly pass: Uint8Array
  /** Returns the challenge key for the day that contains this time. */
  challenge(timeMs: number): Promise<Uint8Array>
}

/** The current keys are used for signing. The keys from before the last rotation are still accepted. */
export interface KeyRing {
  readonly current: EdgeKeys
  readonly previous?: EdgeKeys | undefined
}

/** Returns undefined if the setting is too short or not base64url. */
export function parseSecret(text: string): Uint8Array | undefined {
  const bytes = fromBase64url(text)
  return bytes === undefined || bytes.length < SECRET_BYTES_MIN ? undefined : bytes
}

export async function edgeKeys(hash: Hash, secret: Uint8Array): Promise<EdgeKeys> {
  if (secret.length < SECRET_BYTES_MIN)
    throw new RangeError(`the edge's secret must have at least ${SECRET_BYTES_MIN} bytes`)
  const root = await hash.extract(EDGE_SECRET_LABEL, secret)
  // Cache values rather than promises. In a Worker, a promise created by one request may never resolve for another.
  const days = new BoundedMap<number, Uint8Array>(DAILY_KEYS_MAX)
  return {
    pass: await hash.expand(root, PASS_KEY_LABEL, SIZES.hash),
    challenge: async (timeMs) => {
      const day = Math.floor(timeMs / DAY_MS)
      const known = days.get(day)
      if (known !== undefined) return known
      const info = new Writer().bytes(CHALLENGE_KEY_LABEL).u32(day).done()
      const made = await hash.expand(root, info, SIZES.hash)
      days.set(day, made)
      return made
    },
  }
}

/** The settings that hold the deployment's secrets. */
export interface PassSecrets {
  /** Signs passes and challenges. It must be at least 32 random bytes in base64url, and must never be put in wrangler.toml. */
  readonly PASS_SECRET?: string
  /** The secret from before the last rotation. Keep it until the passes that it signed have expired. */
  readonly PASS_SECRET_PREVIOUS?: string
}

/**
 * Rejects with a RangeError if a secret is invalid. The error names the setting but omits its value, because an invalid value may differ
 * only slightly from a real secret.
 */
export async function keyRing(hash: Hash, settings: PassSecrets): Promise<KeyRing> {
  const current = await edgeKeys(hash, requiredSecret('PASS_SECRET', settings.PASS_SECRET))
  const previous = optionalSecret('PASS_SECRET_PREVIOUS', settings.PASS_SECRET_PREVIOUS)
  return { current, previous: previous && (await edgeKeys(hash, previous)) }
}

/** Throws RangeError if the secret is missing or invalid. */
export function requiredSecret(name: string, text: string | undefined): Uint8Array {
  const secret = optionalSecret(name, text)
  if (secret === undefined)
    throw new RangeError(
      `${name} is not set: \`npx wrangler secret put ${name}\` sets it, or .dev.vars on your own machine`,
    )
  return secret
}

export function optionalSecret(name: string, text: string | undefined): Uint8Array | undefined {
  if (text === undefined || text === '') return undefined
  const bytes = parseSecret(text)
  if (bytes === undefined)
    throw new RangeError(`${name} must be base64url of at least ${SECRET_BYTES_MIN} bytes`)
  return bytes
}

export const ringOf = ({ current, previous }: KeyRing): readonly EdgeKeys[] =>
  previous === undefined ? [current] : [current, previous]

export async function mac(hash: Hash, key: Uint8Array, ...parts: readonly Uint8Array[]) {
  return (await hash.hmac(key, ...parts)).subarray(0, MAC_BYTES)
}
