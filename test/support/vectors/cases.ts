// Reads published test vectors: the full sets if WAYPOST_VECTORS names their folder, and otherwise
// the few cases in cases.json. If the setting names a wrong folder, the tests fail.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'

const FULL_SETS = process.env.WAYPOST_VECTORS

/** X-Wing, HKDF-SHA-256 and ChaCha20-Poly1305. */
const OUR_HPKE_SUITE = { kem_id: 0x647a, kdf_id: 1, aead_id: 3 }

/** Most fields hold bytes in hexadecimal. */
type Case = Readonly<Record<string, string | undefined>>

const readJson = (...path: string[]) => JSON.parse(readFileSync(join(...path), 'utf8'))

function readOwnCases(name: string): Case[] {
  return readJson(import.meta.dirname, 'cases.json')[name]
}

export const hex = (text = '') => Uint8Array.from(Buffer.from(text, 'hex'))

/** Each case includes the fields of its group, such as a shared key. */
export function readWycheproofCases(name: string): Case[] {
  if (!FULL_SETS) {
    return readOwnCases(name)
  }

  const { testGroups } = readJson(FULL_SETS, 'wycheproof', `${name}_test.json`)
  return testGroups.flatMap((group: { tests: Case[] }) =>
    group.tests.map((test) => ({ ...group, ...test })),
  )
}

/** Each case includes the fields of its first encryption. */
export function readHpkeCases(): Case[] {
  if (!FULL_SETS) {
    return readOwnCases('hpke')
  }

  const isOurs = (vector: Record<string, unknown>) =>
    Object.entries(OUR_HPKE_SUITE).every(([field, id]) => vector[field] === id)

  return readJson(FULL_SETS, 'hpke-pq', 'test-vectors.json')
    .filter(isOurs)
    .map((vector: { encryptions: Case[] }) => ({ ...vector, ...vector.encryptions[0] }))
}
