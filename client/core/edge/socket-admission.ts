// Says what a socket asks the edge to admit it to, and how far a refusal reaches.

import { isReservedName } from '../../../protocol/core/base/names.ts'
import type { Edges } from './edges.ts'
import { isTemporaryError } from './socket-error.ts'

export interface AdmissionOptions {
  readonly edges: Edges
  /** Relative to the edge's URL. */
  readonly path: string
  /** The room, topic or document that the token must cover, if any. */
  readonly scope: string | undefined
  /**
   * Set if the socket joins a room or a topic. These routes can issue a pass themselves, which
   * saves a new client an HTTP request. For any other route, we must have a pass before we connect.
   */
  readonly room: string | undefined
}

/** Returns true if another request for credentials would fail in the same way. */
export function isPermanentFailure(error: unknown, { edges, scope }: AdmissionOptions): boolean {
  // An unreachable edge or an exhausted quota may recover. Any other error would recur at
  // the same edge.
  if (isTemporaryError(error)) {
    return false
  }

  // Another edge may still admit us, unless the application itself has refused us a token. In that
  // case, the error is the very one that the token's provider has recorded as its `problem`.
  const hasOtherEdges = edges.status !== undefined // A client with a single edge has no `status`.
  const isRefusedByApplication = error === edges.client.tokens?.problem(scope)
  return !hasOtherEdges || isRefusedByApplication
}

/**
 * Features open sockets in the background. If the edge denies access to one, the others of the same
 * kind fail without trying. This returns that kind, or undefined for the application's own rooms
 * and topics, which always get to try.
 */
export function getBackgroundKind({ path, scope }: AdmissionOptions): string | undefined {
  if (scope === undefined) {
    return path
  }

  // The names of one feature's rooms all begin with `waypost/FEATURE`.
  return isReservedName(scope) ? scope.split('/', 2).join('/') : undefined
}
