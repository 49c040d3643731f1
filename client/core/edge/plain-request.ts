// The building blocks of HTTP requests to an edge. They add no credentials, and never retry.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import {
  type EdgeError,
  parseEdgeError,
  parseJsonBody,
} from '../../../protocol/core/edge/error-response.ts'
import type { EdgeClient } from './edge-client.ts'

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
