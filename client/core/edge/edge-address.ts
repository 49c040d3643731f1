// Sends a plain HTTP request to one edge, and reads the error with which it fails.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import {
  type EdgeError,
  parseEdgeError,
  parseJsonBody,
} from '../../../protocol/core/edge/error-response.ts'
import type { Failures } from '../base/failures.ts'
import type { Storage } from '../identity/storage.ts'

/** The part of `Edge` that is needed to send it a request. */
export interface EdgeAddress {
  readonly url: URL
  readonly client: {
    readonly network: string
    readonly identity: { readonly connectionId: string }
    storage?: Storage
    readonly failures: Failures
    readonly closed?: AbortSignal
    readonly fetch?: typeof fetch
  }
  address(path: string): URL
}

/** Sends a request to a path of the edge, without a pass. */
export function fetchPath(edge: EdgeAddress, path: string, init: RequestInit): Promise<Response> {
  const send = edge.client.fetch ?? fetch
  return send(edge.address(path), init)
}

/**
 * Returns a signal that also aborts when the client closes, so that no request keeps a process
 * alive.
 */
export function untilClosed(
  { client }: EdgeAddress,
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
