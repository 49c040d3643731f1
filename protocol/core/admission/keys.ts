// Derives the edge's keys from its secret: one for passes, and one for the challenges of each day.

import { DAY_MS } from '../base/units.ts'
import { BoundedMap } from '../base/bounded-map.ts'
import { Writer } from '../base/bytes.ts'
import { fromBase64url } from '../base/encoding.ts'
import { CHALLENGE_KEY_LABEL, EDGE_SECRET_LABEL, PASS_KEY_LABEL } from '../crypto/contexts.ts'
import { type Hash, SIZES } from '../crypto/suite.ts'

/** A shorter secret could be guessed. In base64url these are 43 letters, as `openssl rand 32` gives. */
export const SECRET_BYTES_MIN = 32
export const MAC_BYTES = 16

/** A challenge lives ten minutes, so the keys of two days are in use at most. Tests with other clocks use more. */
const DAILY_KEYS_MAX = 4

export interface EdgeKeys {
  readonly pass: Uint8Array
  /** Returns the key for challenges of the day of this time. */
  challenge(timeMs: number): Promise<Uint8Array>
}

/** The current keys sign. The previous ones, of before the last rotation, are still accepted. */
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
  // Values, not promises: in a Worker, a promise that one request made may never resolve for another.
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

/** The deployment's secrets, as its settings have them. */
export interface PassSecrets {
  /** Signs passes and challenges. At least 32 random bytes in base64url. Never in wrangler.toml. */
  readonly PASS_SECRET?: string
  /** The secret of before the last rotation. Needed for one lifetime of a pass. */
  readonly PASS_SECRET_PREVIOUS?: string
}

/** Rejects with a RangeError that names the setting, but not its value, which may be almost right. */
export async function keyRing(hash: Hash, settings: PassSecrets): Promise<KeyRing> {
  const current = await edgeKeys(hash, requiredSecret('PASS_SECRET', settings.PASS_SECRET))
  const previous = optionalSecret('PASS_SECRET_PREVIOUS', settings.PASS_SECRET_PREVIOUS)
  return { current, previous: previous && (await edgeKeys(hash, previous)) }
}

/** Throws RangeError if the secret is missing or invalid. */
export function requiredSecret(name: string, text: string | undefined): Uint8Array {
  const secret = optionalSecret(name, text)
  if (secret === undefined)
    throw new RangeError(`${name} is not set: \`npx wrangler secret put ${name}\` sets it`)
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
