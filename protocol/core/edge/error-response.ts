// Converts an edge's failed HTTP responses into errors, for both the client and `waypost/server`.
// The response may also come from something in front of the edge, such as Cloudflare or a proxy.

import { type ErrorCode, WaypostError } from '../base/errors.ts'
import { findQuotaProblemInResponse } from './budget/quota.ts'
import { refusalError } from './refusal-error.ts'

/** The fields of a `URL` that error messages use. */
interface EdgeUrl {
  readonly origin: string
  readonly href: string
}

/** Returns true for HTTP statuses that are worth retrying. */
export const isTemporaryStatus = (status: number) =>
  status >= 500 || status === 429 || status === 408

/** Returns undefined if the body is not JSON. */
export function parseJsonBody(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    return undefined
  }
}

export interface EdgeError {
  /**
   * Undefined if the body is not an edge's error response. It may be a captive portal's page, for
   * example.
   */
  readonly code: string | undefined
  readonly message: string | undefined
  /** 0 if the edge did not specify a delay. */
  readonly retryAfterMs: number
}

/** Reads the error from the parsed JSON body of an edge's response. */
export function parseEdgeError(body: unknown): EdgeError {
  const error = (body as { error?: Record<string, unknown> } | null)?.error
  const { code, message, retryAfterMs } = error ?? {}

  return {
    code: typeof code === 'string' ? code : undefined,
    message: typeof message === 'string' ? message : undefined,
    retryAfterMs: typeof retryAfterMs === 'number' && retryAfterMs > 0 ? retryAfterMs : 0,
  }
}

/**
 * The error for a response that does not come from a Waypost edge. It counts as temporary, because
 * a captive portal or a faulty deploy can cause it.
 */
export function foreignAnswerError(url: EdgeUrl): WaypostError {
  return new WaypostError('edge-unreachable', `the server at ${url.href} is not a Waypost edge`, {
    hint: 'Check the address. A proxy or a login page may also be answering in place of the edge.',
  })
}

/** The errors for refusals that have a special meaning on some routes, by the edge's code. */
export type RouteErrors = Readonly<
  Record<string, { readonly code: ErrorCode; readonly hint?: string }>
>

/**
 * Converts a failed response into an error. Its `cause` is the edge's own code, and its
 * `retryAfterMs` is the delay that the edge has asked for.
 */
export function responseError(
  { origin }: EdgeUrl,
  status: number,
  text: string,
  routeErrors: RouteErrors = {},
): WaypostError {
  const { code, message, retryAfterMs } = parseEdgeError(parseJsonBody(text))
  const options = retryAfterMs > 0 ? { cause: code, retryAfterMs } : { cause: code }

  // Either the edge reports an exhausted quota itself, or Cloudflare answers in its place.
  const quotaProblem = code === 'quota' ? message : findQuotaProblemInResponse(status, text)
  if (quotaProblem !== undefined) {
    return new WaypostError('quota', quotaProblem, { ...options, cause: 'quota' })
  }

  const problem = message ?? `${origin} answers with status ${status}; try again later`
  const routeError = routeErrors[code ?? '']
  if (routeError?.hint !== undefined) {
    return new WaypostError(routeError.code, problem, { ...options, hint: routeError.hint })
  }

  // A response without the edge's error comes from something in front of it, which may go away.
  const isFromEdge = (code ?? message) !== undefined

  // While a new secret is being deployed, the edge may refuse even a pass that it has just issued.
  const isStalePass = code === 'pass-expired' || code === 'pass-forged'
  if (!isFromEdge || isStalePass || isTemporaryStatus(status)) {
    return refusalError(routeError?.code ?? 'edge-unreachable', problem, options)
  }

  // The edge answers `not-found` if it has no such route.
  const defaultCode = code === 'not-found' ? 'version-mismatch' : 'not-allowed'
  return refusalError(routeError?.code ?? defaultCode, problem, options)
}
