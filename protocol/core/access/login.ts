// The messages with which a page logs in at the application's own server. The page sends them from
// `createClient({ auth })`, and the server answers them in `backend.authorize()`.
//
// The page posts a `LoginRequest` as JSON. The response is a `LoginGrant`, status 204 after signing
// out, or an error status with a `LoginRefusal` or a `LoginFailure`.
//
// All of a user's devices derive the identity's keys from one secret. The action `replace` gives
// the user a new identity. `add-user` publishes the keys of another user who has never logged in,
// so that the page can reach them.
//
// A *scope* is the name of a room, or `DOCUMENT_SCOPE` followed by the id of a private document.

import { isReservedName } from '../base/names.ts'
import { type Access, matches, parseDocumentScope } from './access.ts'

export const LOGIN_ACTIONS = [
  'connect',
  'add-user',
  'replace',
  'sign-out',
  'sign-out-everywhere',
] as const

/**
 * How many scopes one request can name, and so how many rooms the application's database is asked
 * about at once. A page that wants more makes several requests.
 */
export const SCOPES_PER_REQUEST_MAX = 50

export interface LoginRequest {
  readonly action: (typeof LOGIN_ACTIONS)[number]
  /**
   * The user whom the page believes to be logged in. If it is wrong, the handler changes nothing,
   * sends no secret, and answers with a grant for the real user.
   */
  readonly userId?: string | undefined
  /** That user's network. The same id in another network is another user. */
  readonly network?: string | undefined
  /** True if the device needs the identity's secret. With `replace`, it gets the new identity's. */
  readonly wantsSecret?: boolean | undefined
  /** With `add-user`, the user whom the page has not found in the directory. */
  readonly missingUserId?: string | undefined
  /** What the page needs tokens for, in case the shared token does not cover it. */
  readonly scopes?: readonly string[] | undefined
}

/** The body of a successful response: what the page needs to connect as this user. */
export interface LoginGrant extends Pick<Access, 'claims' | 'rooms' | 'documents' | 'rights'> {
  readonly userId: string
  /** The network to which the page connects. The token is valid in no other. */
  readonly network: string
  /** The shared token, which covers this grant's `rooms` and `documents`. */
  readonly token: string
  /**
   * Absent if the shared token has the user's whole access. Otherwise it has a token for each of
   * the requested `scopes` that the application allows.
   */
  readonly scopedTokens?: readonly (readonly [scope: string, token: string])[] | undefined
  /** The peer id of the user's current identity. It is absent until the user has enrolled. */
  readonly id?: string | undefined
  /**
   * When the user logged in, which identifies the login so that it can be ended later. It is absent
   * if the application does not pass `loggedInAt`.
   */
  readonly loggedInAtMs?: number | undefined
  /** True if the server has an IDENTITY_SECRET, and so decides which keys its users have. */
  readonly issuesSecrets: boolean
  /** Absent unless it was requested, and the server has an IDENTITY_SECRET. */
  readonly secret?: string | undefined
  /** The secrets that earlier `replace` actions began to use, but never made current. */
  readonly abandonedSecrets?: readonly string[] | undefined
}

/** Returns true if a token with these lists is good for the scope. Any is good for no scope. */
export function covers(lists: Pick<Access, 'rooms' | 'documents'>, scope: string | undefined) {
  const document = parseDocumentScope(scope)
  if (document !== undefined) {
    return matches(lists.documents, document)
  }

  // Rooms with reserved names belong to features, and need not be listed.
  return scope === undefined || isReservedName(scope) || matches(lists.rooms, scope)
}

/** The body of a response with status 403. */
export interface LoginRefusal {
  readonly message: string
  readonly hint: string
}

/**
 * The body of the response if the server cannot use its edge. That says nothing about the user. The
 * status is 503 for `edge-unreachable`, and 500 for `misconfigured`.
 */
export interface LoginFailure extends LoginRefusal {
  readonly code: 'edge-unreachable' | 'quota' | 'misconfigured'
}

/**
 * This prefix and a peer id name the room in which that peer, once it has been refused, waits to
 * learn that it has access again.
 */
export const WAITING_ROOM_PREFIX = 'waypost/waiting/'

/** The hint of every call that fails because the application's logins cannot be ended. */
export const NEEDS_LOGIN_TIME = 'Pass `loggedInAt` to `backend.authorize()`.'
