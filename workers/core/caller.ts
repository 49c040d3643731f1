// What the access check (access/route-access.ts) has learned about the caller of a request.
// Handlers read these values with `c.get()`. Which of them exist depends on the route's access
// rule, and on whether the edge is *closed*, which means that the application authorizes each user.

import type { Access } from '../../protocol/core/access/access.ts'
import type { Grant } from '../../protocol/core/access/grant.ts'
import type { Lease } from '../../protocol/core/access/lease.ts'
import type { AdmittedCaller } from '../../protocol/core/access/socket-caller.ts'
import type { Pass } from '../../protocol/core/admission/pass.ts'
import type { JoinFrame } from '../../protocol/core/wire/frames.ts'

export type CallerVariables = PeerVariables & CompatVariables & UserVariables

/** Only the handlers of routes for Waypost's own peers may read these. */
interface PeerVariables {
  /** The credential that proves the peer's id. */
  readonly pass: Pass
  /** The peer's request to join a room. Its session secret has been replaced by the session id. */
  readonly join: JoinFrame
  /** A pass that was issued during this upgrade. The Durable Object sends it to the client. */
  readonly newPass: string | undefined
  /** On a closed edge, the time-limited permission that is stored with the peer's socket. */
  readonly lease: Lease | undefined
}

/**
 * Only the handlers of routes for *compat* (third-party) clients, such as PeerJS, may read this.
 */
interface CompatVariables {
  readonly compat: CompatClient
}

export interface CompatClient {
  /** What the Durable Object that will hold the socket must know about the client. */
  readonly socketCaller: AdmittedCaller
  /** What the client's user may do in the room. It is undefined unless the edge is closed. */
  readonly access: Access | undefined
}

/** The user behind either kind of client. All of these are undefined unless the edge is closed. */
interface UserVariables {
  /** What the token alone allows. authorization.ts caches it here, to verify a token only once. */
  readonly tokenAccess: Access | undefined
  /** What the user may do: `tokenAccess`, as amended by the application's `authorize` hook. */
  readonly access: Access | undefined
  /** The id of a peer's user. The lease usually omits it, because other peers see the lease. */
  readonly userId: string | undefined
  /** Identifies the token, so that revoking it closes its sockets. The users feature sets it. */
  readonly grant: Grant | undefined
  /** True if the user is locking out a stolen device, and may draw on an extra storage budget. */
  readonly mayUseReserve: boolean | undefined
}
