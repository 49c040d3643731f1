// Known answers of the algorithms that the edge needs. They detect a missing algorithm, or one of another draft.

import { utf8 } from '../base/bytes.ts'
import type { Hash, Signatures } from './suite.ts'

const SEED = Uint8Array.from({ length: 32 }, (_, i) => i)

export async function answersHash(hash: Hash): Promise<boolean> {
  const prk = await hash.extract(utf8('salt'), utf8('secret'))
  const okm = await hash.expand(prk, utf8('info'), 42)
  return hex(await hash.sha256(utf8('a'), utf8('bc')), okm) === KNOWN.hash
}

export async function answersSignatures(signatures: Signatures): Promise<boolean> {
  const key = await signatures.signingKey(SEED)
  if (hex(key.publicKey.subarray(0, 8), key.publicKey.subarray(-8)) !== KNOWN.signature) return false
  const signature = await key.sign(utf8('context'), utf8('message'))
  const good = await signatures.verify(key.publicKey, utf8('context'), utf8('message'), signature)
  const bad = await signatures.verify(key.publicKey, utf8('another'), utf8('message'), signature)
  return good && !bad
}

/** Computed with noble. */
const KNOWN = {
  hash: 'ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015adf6d2fcc47cb939deafe3853a1e641a27e6924aff7a63d09cb04ccfffbe4776efdda39ae362b1346092d8',
  signature: '48683d91978e31eb0a051e02f2e8444f',
}

function hex(...parts: readonly Uint8Array[]): string {
  let text = ''
  for (const part of parts) for (const byte of part) text += byte.toString(16).padStart(2, '0')
  return text
}
