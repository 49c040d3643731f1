// Checks that a request comes from the application's server (protocol/core/access/server.ts).
//
// That server sends the current time, signed with the edge's TOKEN_SECRET, as a bearer token. If it
// runs in this Worker, it calls the edge directly and needs no credential.

import { SERVER_CREDENTIAL_MS, serverCredentialText } from '../../../protocol/core/access/server.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { fromBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import type { EdgeContext, Env } from '../feature.ts'
import type { RequestRefusal } from '../refusal.ts'
import { settings } from '../settings.ts'
import { accessMode } from './authorization.ts'
import { BEARER, getLocalAccess, readBearer } from './credentials.ts'

/** A time in milliseconds, a dot, and the HMAC-SHA256 of that time in base64url. */
const CREDENTIAL = /^(\d{1,15})\.([\w-]{43})$/

/** Resolves to a refusal unless the caller is the application's server. */
export async function admitServer(c: EdgeContext): Promise<RequestRefusal | undefined> {
  if (accessMode(c) === 'open') {
    return {
      status: 403,
      code: 'not-allowed',
      message: "an open edge has no users and no server; give it your server's TOKEN_SECRET",
    }
  }

  if (getLocalAccess(c.req.raw) !== undefined) {
    return undefined
  }

  const signedAtMs = await readSignedTime(c.req.raw, c.env)
  if (signedAtMs === undefined) {
    const hasCredential = CREDENTIAL.test(readBearer(c.req.raw) ?? '')
    const message = hasCredential
      ? "the application's server and the edge have different secrets; give both the same TOKEN_SECRET"
      : "only the application's server may do this; give it this edge's TOKEN_SECRET"
    return { status: 401, code: 'not-allowed', message, ...BEARER }
  }

  if (!isCurrent(signedAtMs)) {
    const message = "the server's credential is not of this time; check the server's clock"
    return { status: 401, code: 'not-allowed', message, ...BEARER }
  }

  return undefined
}

/**
 * Returns true if the request is signed by the application's server. That server makes the requests
 * of all its users from one address, so one busy user could use up the rate limits for everyone.
 * Callers therefore exempt it from the limits of addresses and networks.
 */
export async function hasServerCredential(request: Request, env: Env): Promise<boolean> {
  const signedAtMs = await readSignedTime(request, env)
  return signedAtMs !== undefined && isCurrent(signedAtMs)
}

function isCurrent(signedAtMs: number): boolean {
  return Math.abs(Date.now() - signedAtMs) <= SERVER_CREDENTIAL_MS
}

/** Resolves to the time in the request's credential, if its signature is genuine. */
async function readSignedTime(request: Request, env: Env): Promise<number | undefined> {
  const [, time, signature = ''] = CREDENTIAL.exec(readBearer(request) ?? '') ?? []
  const secret = settings(env).TOKEN_SECRET
  if (time === undefined || secret === '') {
    return undefined
  }

  const signedAtMs = Number(time)
  const isGenuine = await verifySignature(secret, signedAtMs, signature)
  return isGenuine ? signedAtMs : undefined
}

async function verifySignature(
  secret: string,
  signedAtMs: number,
  signature: string,
): Promise<boolean> {
  const algorithm = { name: 'HMAC', hash: 'SHA-256' }
  const keyBytes = utf8(secret).slice()
  const key = await crypto.subtle.importKey('raw', keyBytes, algorithm, false, ['verify'])

  const presented = fromBase64url(signature) ?? new Uint8Array()
  const signed = utf8(serverCredentialText(signedAtMs))

  return crypto.subtle.verify('HMAC', key, presented.slice(), signed.slice())
}
