// The *key* with which a client posts to its open tunnel (routes.ts). It consists of the id of the
// tunnel's *inbox*, the Durable Object that receives those requests, and a MAC of that id.

import { admissionFingerprint } from '../../../protocol/core/admission/fingerprint.ts'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { equalMacs } from '../../../protocol/core/crypto/equal-macs.ts'
import { GOODBYE } from '../../../protocol/core/edge/tunnel/events.ts'
import type { EdgeContext } from '../feature.ts'
import { keyedHash } from '../keyed-hash.ts'

/** Matches `Bearer <inbox id>.<mac>.<target>`. The key is the first two of those parts. */
const AUTHORIZATION = new RegExp(String.raw`^Bearer (([\w-]{36})\.[\w-]+)\.(\d{1,3}|${GOODBYE})$`)

interface Authorization {
  readonly key: string
  readonly inboxId: string
  /** The number of the socket that the request is for, or the word that closes them all. */
  readonly target: number | typeof GOODBYE
}

/** A malformed header yields an empty key, which is never genuine. */
export function parseAuthorization(c: EdgeContext): Authorization {
  const header = c.req.header('Authorization') ?? ''
  const [, key = '', inboxId = '', target] = AUTHORIZATION.exec(header) ?? []

  return { key, inboxId, target: target === GOODBYE ? GOODBYE : Number(target) }
}

export async function hasGenuineKey(c: EdgeContext): Promise<boolean> {
  const { key, inboxId } = parseAuthorization(c)
  const expected = await signTunnelKey(c, inboxId)

  return equalMacs(utf8(key), utf8(expected))
}

/**
 * Returns the key of the tunnel whose inbox has this id. The key is signed, so that a request with
 * a forged key cannot create an inbox object.
 *
 * The signature also covers the settings that decide who is admitted. A deploy that changes them
 * thus invalidates the key, because the tunnel would still open sockets under the old rules.
 */
export async function signTunnelKey(c: EdgeContext, id: string): Promise<string> {
  const mac = await keyedHash(c.env, `tunnel ${id} ${admissionFingerprint(c.env)}`)
  return `${id}.${toBase64url(mac)}`
}
