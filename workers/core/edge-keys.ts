// What the Worker derives from the edge's secret: the keys and state with which it issues and
// checks passes, and keyed hashes. Deriving the key ring takes several hashes, so it is cached
// until the secrets change.

import type { KeyRing } from '../../protocol/core/admission/keys.ts'
import { CALM_PASSES_PER_SECOND } from '../../protocol/core/admission/limits.ts'
import { type PassIssuer, ReplayCache } from '../../protocol/core/admission/pass-issuer.ts'
import { keyRing, passSecret } from '../../protocol/core/admission/pass-secret.ts'
import { difficulty, PassLoad } from '../../protocol/core/admission/proof-of-work.ts'
import { utf8 } from '../../protocol/core/base/formats/bytes.ts'
import { type AdmissionSuite, platformSuite } from '../../protocol/core/crypto/platform-suite.ts'
import type { Subtle } from '../../protocol/core/crypto/subtle-crypto.ts'
import { cachedHmacKeys, nativeHash } from '../../protocol/core/crypto/webcrypto.ts'
import type { Env } from './feature.ts'
import { Misconfigured } from './refusal.ts'
import { settings } from './settings.ts'

export interface AdmissionContext extends PassIssuer {
  readonly random: (length: number) => Uint8Array
  /** Returns the current proof-of-work difficulty. */
  readonly difficultyForLoad: (nowMs: number) => number
  /** Measures how many passes this isolate issues per second. */
  readonly load: PassLoad
  /**
   * Returns false while many peers are requesting passes, in which case every pass requires proof
   * of work.
   */
  readonly isLoadLow: (nowMs: number) => boolean
}

// Both values are per isolate, so each isolate sees only its share of the challenges and of the
// load.
const replayCache = new ReplayCache()
const load = new PassLoad()

interface CachedRing {
  readonly secret: string | undefined
  readonly previous: string | undefined
  readonly ring: KeyRing
}

// We cache values instead of promises, because in workerd a promise created by one request may
// never resolve for another.
let suite: AdmissionSuite | undefined
let cachedRing: CachedRing | undefined

const subtle = crypto.subtle as unknown as Subtle
/**
 * This hash implementation caches two imported HMAC keys, one for the current secret and one for
 * the previous secret.
 */
export const hash = nativeHash(subtle, cachedHmacKeys(subtle, 2))

export const hashText = (text: string) => hash.sha256(utf8(text))

/** Returns the keys that check a pass. Issuing one needs the whole `admissionContext`. */
export async function getKeyRing(env: Env): Promise<KeyRing> {
  const { PASS_SECRET: secret, PASS_SECRET_PREVIOUS: previous } = env

  let entry = cachedRing
  if (entry === undefined || entry.secret !== secret || entry.previous !== previous) {
    entry = { secret, previous, ring: await keyRing(hash, env) }
    cachedRing = entry
  }

  return entry.ring
}

export async function admissionContext(env: Env): Promise<AdmissionContext> {
  const baseBits = settings(env).PROOF_OF_WORK_BITS
  suite ??= await nativeSuite()

  const ring = await getKeyRing(env)
  return {
    ...suite,
    ring,
    replayCache,
    load,
    random: (length) => crypto.getRandomValues(new Uint8Array(length)),
    isLoadLow: (nowMs) => load.perSecond(nowMs) <= CALM_PASSES_PER_SECOND,
    difficultyForLoad: (nowMs) => difficulty(load.perSecond(nowMs), baseBits),
  }
}

async function nativeSuite(): Promise<AdmissionSuite> {
  try {
    return await platformSuite(subtle)
  } catch (cause) {
    throw new Misconfigured(
      'this runtime has no ML-DSA-65: add webcrypto_modern_algorithms to your compatibility_flags',
      { cause },
    )
  }
}

/** This one caches a single HMAC key, because `keyedHash` uses only the current secret. */
const secretHash = nativeHash(subtle, cachedHmacKeys(subtle, 1))

/**
 * Hashes text under the edge's secret, so nobody outside the edge can compute or predict the
 * result. The text must start with its purpose, so that hashes for different uses never collide.
 */
export async function keyedHash(env: Env, text: string): Promise<Uint8Array> {
  const secret = await passSecret(env)
  return secretHash.hmac(utf8(secret), utf8(`waypost/1 ${text}`))
}
