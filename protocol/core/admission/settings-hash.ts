// Computes a short hash of all settings that decide who may open a socket.
//
// Sockets survive a deployment while their Durable Object hibernates, so a client could stay
// connected under settings that would now refuse it. The Worker therefore tags each socket with the
// hash of the settings that admitted it, and the object closes the socket when its own hash
// differs (docs/decisions/0002-access.md).

import { sha256 } from '@noble/hashes/sha2.js'
import { utf8 } from '../base/formats/bytes.ts'
import { toBase64url } from '../base/formats/encoding.ts'
import { memoized } from '../edge/settings/setting-types.ts'

/** Add a setting here if changing it can cause a previously admitted client to be refused. */
const ADMISSION_SETTINGS = [
  'PASS_SECRET',
  'PASS_SECRET_PREVIOUS',
  'TOKEN_SECRET',
  'TOKEN_JWKS_URL',
  'TOKEN_AUDIENCE',
  'ADDRESSES',
  'COUNTRIES',
  'ASNS',
  'ORIGINS',
  'NETWORKS',
  'FEATURES',
  'AGREEMENT_ROOMS',
  'AGREEMENT_PASSWORD_ROOMS',
]

const HASH_BYTES = 9

/** What an edge admits by, apart from its settings. */
export interface Admission {
  readonly hasAuthorizeHook: boolean
}

/**
 * Lets a Durable Object tell whether the edge admits only users whom the application authorizes.
 */
export function isClosedEdge(env: object, { hasAuthorizeHook }: Admission): boolean {
  const { TOKEN_SECRET, TOKEN_JWKS_URL } = env as Record<string, unknown>
  return hasAuthorizeHook || Boolean(TOKEN_SECRET || TOKEN_JWKS_URL)
}

const hashOfSettings = memoized(ADMISSION_SETTINGS, (env: Readonly<Record<string, unknown>>) => {
  const values = JSON.stringify(ADMISSION_SETTINGS.map((name) => env[name] ?? ''))
  const digest = sha256(utf8(`waypost/1 admission ${values}`))
  return toBase64url(digest.subarray(0, HASH_BYTES))
})

/** Adding or removing the `authorize` hook changes the hash too. */
export function hashAdmissionSettings(env: object, { hasAuthorizeHook }: Admission): string {
  return hashOfSettings(env as Record<string, unknown>) + (hasAuthorizeHook ? '+hook' : '')
}
