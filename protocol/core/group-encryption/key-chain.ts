// One step of a key chain: derives the key of a message, and the key of the next step. A chain key
// gives all later keys, and no earlier ones.

import { type AeadKey, type Hash, SIZES, type Suite } from '../crypto/suite.ts'
import { expand, wipe } from '../session/handshake/key-schedule.ts'
import { BROADCAST_MESSAGE, BROADCAST_STEP } from './labels.ts'

const NOTHING = new Uint8Array()

export interface MessageKey {
  readonly key: AeadKey
  readonly nonce: Uint8Array
}

/** The key of exactly one message, so its nonce is never used twice. */
export async function messageKey(suite: Suite, chain: Uint8Array): Promise<MessageKey> {
  const both = await expand(suite.hash, chain, BROADCAST_MESSAGE, NOTHING, SIZES.aeadKey + SIZES.nonce)
  const made = {
    key: await suite.aead.key(both.subarray(0, SIZES.aeadKey)),
    nonce: both.slice(SIZES.aeadKey),
  }
  wipe(both)
  return made
}

export function nextChain(hash: Hash, chain: Uint8Array): Promise<Uint8Array> {
  return expand(hash, chain, BROADCAST_STEP, NOTHING)
}
