// Gets the credentials with which a socket asks the edge to admit it: the edge's *pass* for this
// client, and the application's *token* for the user. `EdgeSocket` needs them for each attempt.

import { isReservedName } from '../../../protocol/core/base/names.ts'
import type { EarlyJoin } from './early-join.ts'
import type { Edge } from './edge.ts'
import type { Edges } from './edges.ts'
import { isTemporaryError } from './socket-error.ts'

export interface AdmissionOptions {
  readonly edges: Edges
  /** Relative to the edge's URL. */
  readonly path: string
  /** The room, topic or document that the socket is for, if any. The token must cover it. */
  readonly room?: string | undefined
  /** True if the route has no join frame, and so cannot issue a first pass during the upgrade. */
  readonly needsPass?: boolean
  /** The first attempt, if the page's first script has begun it. */
  readonly earlyJoin?: EarlyJoin | undefined
}

export function getCredentials(
  edge: Edge,
  options: AdmissionOptions,
  signal: AbortSignal,
): Promise<string> {
  const { room, needsPass, earlyJoin } = options
  if (earlyJoin?.edge === edge && !earlyJoin.isOver) {
    return earlyJoin.edgeCredentials
  }

  // If we have no pass yet, naming the room gets us a signed request for one instead, which the
  // room's route accepts in its place. That saves an HTTP request.
  const passOptions = needsPass ? { signal } : { room, signal }
  const tokenScope = room

  // The token's provider recognizes a socket's retries by this object.
  const socketKey = earlyJoin ?? options
  return edge.credentials(passOptions, tokenScope, socketKey)
}

/** Returns true if another call of `getCredentials` would fail in the same way. */
export function isPermanentFailure(error: unknown, { edges, room }: AdmissionOptions): boolean {
  // Other exceptions, such as those from WebCrypto, would recur on every retry.
  if (isTemporaryError(error)) {
    return false
  }

  // Another edge may admit a client that this edge refuses, but failover cannot help if the
  // application itself refuses the user. There is a status only if the client knows several edges.
  const hasOtherEdges = edges.status !== undefined
  const isRefusedByApplication = error === edges.client.tokens?.problem(room)
  return !hasOtherEdges || isRefusedByApplication
}

/**
 * Features open sockets in the background. If the edge denies access to one, the others of the same
 * kind fail without trying. This returns that kind, or undefined for the application's own rooms and
 * topics, which always get to try.
 */
export function backgroundKindOf({ path, room }: AdmissionOptions): string | undefined {
  if (room === undefined) {
    return path
  }

  // The names of one feature's rooms all begin with `waypost/FEATURE`.
  return isReservedName(room) ? room.split('/', 2).join('/') : undefined
}
