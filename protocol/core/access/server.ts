// How the edge recognizes the application's own server.
//
// Code in the edge's Worker calls the edge's handler directly, and needs no credential. Any other
// server signs the current time with TOKEN_SECRET. The signed text contains spaces, which a JWT
// never does, so no user's token can pass for such a credential.

import type { Access } from './access.ts'

/** A credential is accepted this long before and after its time, to allow for wrong clocks. */
export const SERVER_CREDENTIAL_MS = 120_000

/** Returns the text that a server signs. Its credential is `TIME.SIGNATURE`, with HMAC-SHA-256. */
export function serverCredentialText(signedAtMs: number): string {
  return `waypost/1 server credential ${signedAtMs}`
}

/**
 * The property of `globalThis` in which the edge stores its `LocalEdge`. A variable of this module
 * would not work, because the edge and `waypost/server` are bundled separately.
 */
export const LOCAL_EDGE = Symbol.for('waypost.edge')

/** The origin of local requests, which never reach a network. */
export const LOCAL_ORIGIN = 'http://localhost'

/**
 * Handles a request from the application's server within the Worker. Routes for peers treat the
 * caller as a user with `access`, without a token and without asking the `authorize` hook.
 */
export type LocalEdge<Request, Response> = (
  request: Request,
  env: object,
  access: Access,
) => Promise<Response>
