// What all code that talks to an edge shares: the client's settings and services, and the building
// blocks of HTTP requests.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import {
  type EdgeError,
  parseEdgeError,
  parseJsonBody,
} from '../../../protocol/core/edge/error-response.ts'
import type { DeclineReason } from '../../../protocol/core/wire/frame-registry.ts'
import type { Failures } from '../base/status-report.ts'
import type { Identity } from '../identity/identity.ts'
import type { PassStore } from '../identity/pass-store.ts'
import type { Storage } from '../identity/storage.ts'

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

/**
 * Supplies the tokens of sockets and requests. `Tokens` implements it for the option `token` of
 * `createClient()`, and `LoginSession` for the option `auth`.
 *
 * `scope` is the room or document that a token must cover, if any. A token is returned in base64url
 * with a leading dot, ready to be appended to the pass.
 */
export interface TokenProvider {
  /** Set if the application's server has said that the user's login has ended. */
  readonly loginError?: WaypostError | undefined
  /** True while the user signs out, which revokes the tokens. */
  readonly isSigningOut?: boolean
  /** Called when `loginError` changes. */
  onChange?: () => void
  /** Resolves to the latest token, and requests one only if there is none. */
  latest(scope?: string): Promise<string>
  /**
   * Resolves to a new token. A socket passes the same `socketKey` for each of its attempts. For its
   * first one, the provider may return a recent token instead.
   */
  refresh(scope?: string, socketKey?: object): Promise<string>
  /** Returns the reason why no token can be obtained at the moment, if there is one. */
  problem(scope?: string): WaypostError | undefined
  /** Forgets that the application has denied a token, because the user may have signed in since. */
  forgetDenials(): void
  close(): void
}

// ---- plain requests -----------------------------------------------------------------------------
//
// These add no credentials, and never retry.

/** The part of the class `Edge` that is needed to send it a request. */
export interface RequestTarget {
  /** The edge's base URL. */
  readonly url: URL
  readonly client: EdgeClient
  /** Returns the URL of a path, with a query that names the client's network. */
  urlOf(path: string): URL
}

/** True for the client that runs in one of the edge's Durable Objects, and has its own `fetch`. */
export function isInsideEdge({ client }: RequestTarget): boolean {
  return client.fetch !== undefined
}

/**
 * Sends one request to a path of the edge. Pass a signal from `signalUntilClosed`, and report a
 * rejection with `noAnswerError`.
 */
export function fetchPath(edge: RequestTarget, path: string, init: RequestInit): Promise<Response> {
  const send = edge.client.fetch ?? fetch
  return send(edge.urlOf(path), init)
}

/**
 * Returns a signal that aborts with any of these, and also when the client closes, so that no
 * request keeps a process alive.
 */
export function signalUntilClosed(
  { client }: RequestTarget,
  ...signals: (AbortSignal | null | undefined)[]
): AbortSignal {
  return AbortSignal.any([client.closed, ...signals].filter((signal) => !!signal))
}

export function noAnswerError({ origin }: URL, cause: unknown): WaypostError {
  return new WaypostError('edge-unreachable', `no answer from ${origin}`, { cause })
}

/** Like `parseEdgeError`, but reads the body from a copy of the response. */
export async function readEdgeError(response: Response): Promise<EdgeError> {
  const text = await response
    .clone()
    .text()
    .catch(() => '') // A truncated body is treated as a body without error details.

  return parseEdgeError(parseJsonBody(text))
}
