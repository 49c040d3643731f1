// Checks that a request comes from the application's server (protocol/core/access/server.ts).

import { SERVER_CREDENTIAL_MS, serverCredentialText } from '../../../protocol/core/access/server.ts'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { fromBase64url } from '../../../protocol/core/base/encoding.ts'
import type { EdgeContext } from '../feature.ts'
import { BEARER, bearerOf, type HttpRefusal } from '../refusal.ts'
import { accessMode } from './authorization.ts'
import { localAccessOf } from './local-requests.ts'

const CREDENTIAL = /^(\d{1,15})\.([\w-]{43})$/

/** Resolves to a refusal unless the caller is the application's server. */
export async function admitServer(c: EdgeContext): Promise<HttpRefusal | undefined> {
  if (accessMode(c) === 'open') {
    return [403, 'not-allowed', 'an open edge has no users and no server; set its TOKEN_SECRET']
  }

  if (localAccessOf(c.req.raw) !== undefined) {
    return undefined
  }

  const [, time, signature = ''] = CREDENTIAL.exec(bearerOf(c.req.raw) ?? '') ?? []
  const signedAtMs = Number(time)
  const secret = c.get('settings').TOKEN_SECRET
  if (time === undefined || secret === '' || !(await isSigned(secret, signedAtMs, signature))) {
    const message = "only the application's server may do this; give it this edge's TOKEN_SECRET"
    return [401, 'not-allowed', message, BEARER]
  }

  if (Math.abs(Date.now() - signedAtMs) > SERVER_CREDENTIAL_MS) {
    const message = "the server's credential is not of this time; check the server's clock"
    return [401, 'not-allowed', message, BEARER]
  }

  return undefined
}

async function isSigned(secret: string, signedAtMs: number, signature: string): Promise<boolean> {
  const algorithm = { name: 'HMAC', hash: 'SHA-256' }
  const key = await crypto.subtle.importKey('raw', utf8(secret).slice(), algorithm, false, [
    'verify',
  ])
  const presented = fromBase64url(signature) ?? new Uint8Array()
  const signed = utf8(serverCredentialText(signedAtMs))
  return crypto.subtle.verify('HMAC', key, presented.slice(), signed.slice())
}
