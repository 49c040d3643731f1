// What the access check (access/route-access.ts) has learned about the caller of a request.
// Handlers read these values with `c.get()`. Which of them exist depends on the route's access
// rule, and on whether the edge is *closed*, which means that the application authorizes each user.

import type { Access } from '../../protocol/core/access/access.ts'
import type { Grant } from '../../protocol/core/access/grant.ts'
import type { Lease } from '../../protocol/core/access/lease.ts'
import type { AdmittedCaller } from '../../protocol/core/access/socket-caller.ts'
import type { Pass } from '../../protocol/core/admission/pass.ts'
import type { JoinFrame } from '../../protocol/core/wire/frames.ts'

export type CallerVariables = PeerVariables & ThirdPartyVariables & UserVariables

/** Only the handlers of routes for Waypost's own peers may read these. */
interface PeerVariables {
  /** The credential that proves the peer's id. */
  readonly pass: Pass
  /** On the socket of a room, the peer's join frame, with its session id in place of its secret. */
  readonly join: JoinFrame
  /** Set if a new client was issued its pass during this upgrade. The object sends it on. */
  readonly newPass: string | undefined
  /** On a closed edge, the time-limited permission that the object keeps with the peer's socket. */
  readonly lease: Lease | undefined
}

/** Only the handlers of routes for third-party clients, such as PeerJS, may read this. */
interface ThirdPartyVariables {
  readonly compat: AdmittedClient
}

export interface AdmittedClient {
  /** What the object that will hold the socket must know about the client. */
  readonly client: AdmittedCaller
  /** What the user may do. It is undefined unless the edge is closed. */
  readonly access: Access | undefined
}

/** The user behind either kind of client. All of these are undefined unless the edge is closed. */
interface UserVariables {
  /** What the user's token allows. It is kept so that a request verifies its token only once. */
  readonly tokenAccess: Access | undefined
  /** What the user may do in the end, after the application's `authorize` hook has had its say. */
  readonly access: Access | undefined
  /** The id of a peer's user. The lease usually omits it, because other peers see the lease. */
  readonly userId: string | undefined
  /** Identifies the token, so that revoking it closes its sockets. The users feature sets it. */
  readonly grant: Grant | undefined
  /** True if the user is locking out a stolen device, and may draw on an extra storage budget. */
  readonly mayUseReserve: boolean | undefined
}
