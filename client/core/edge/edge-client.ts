// The settings and services of a client that all of its edges use. A *pass* is an edge's credential
// for this client, and a *token* is the application's credential for the user.

import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { DeclineReason } from '../../../protocol/core/wire/frame-registry.ts'
import type { Failures } from '../base/failures.ts'
import type { Identity } from '../identity/identity.ts'
import type { PassStore } from '../identity/pass-store.ts'
import type { Storage } from '../identity/storage.ts'
import type { TokenProvider } from './token-provider.ts'

export type EdgeSockets = typeof import('./node-web-socket.ts')

export interface EdgeClient {
  /** The name of the network, which keeps the applications at one edge apart. */
  readonly network: string
  /** The reason why this client never connects directly to peers, if that is the case. */
  readonly directDisabledReason?: DeclineReason | undefined
  readonly identity: Identity
  readonly suite: Suite
  /** An ephemeral identity has none until a feature creates one in memory. */
  storage?: Storage
  readonly failures: Failures
  readonly tokens?: TokenProvider | undefined
  /**
   * Set in Node, where closing a WebSocket on a dead connection needs a workaround, and in the
   * backend's Durable Object, which calls its edge without a network.
   */
  readonly sockets?: EdgeSockets | undefined
  /** Replaces the global `fetch`. Set only in the backend's Durable Object. */
  readonly fetch?: typeof fetch
  readonly passes?: PassStore | undefined
  /** Aborts when the client has closed. This cancels all requests to edges. */
  readonly closed?: AbortSignal
  /**
   * Returns the `traceparent` of the application's own trace (W3C Trace Context). The edge adds its
   * spans to that trace.
   */
  readonly traceparent?: (() => string | undefined) | undefined
}
