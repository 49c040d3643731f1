// Converts an edge's failed HTTP responses into errors, for both the client and `waypost/server`.
// The response may also come from something in front of the edge, such as Cloudflare or a proxy.

import { type ErrorCode, WaypostError } from '../base/errors.ts'
import { findQuotaProblemInResponse } from './allowance/quota.ts'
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

/**
 * The body of an edge's error response has a `code` and a `message`. Both are undefined for any
 * other body, such as a captive portal's page.
 */
export interface EdgeError {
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
  const edgeError = parseEdgeError(parseJsonBody(text))
  const { code: edgeCode, message, retryAfterMs } = edgeError
  const options = retryAfterMs > 0 ? { cause: edgeCode, retryAfterMs } : { cause: edgeCode }

  // Either the edge reports an exhausted quota itself, or Cloudflare answers in its place.
  const quotaProblem = edgeCode === 'quota' ? message : findQuotaProblemInResponse(status, text)
  if (quotaProblem !== undefined) {
    return refusalError('quota', quotaProblem, { ...options, cause: 'quota' })
  }

  const problem = message ?? `${origin} answers with status ${status}; try again later`
  const routeError = routeErrors[edgeCode ?? '']
  const code = routeError?.code ?? defaultErrorCode(status, edgeError)
  const hint = routeError?.hint

  // Unless the route has a hint of its own, `refusalError` takes one from the text after the ';'.
  return hint === undefined
    ? refusalError(code, problem, options)
    : new WaypostError(code, problem, { ...options, hint })
}

function defaultErrorCode(status: number, { code: edgeCode, message }: EdgeError): ErrorCode {
  if (edgeCode === 'rate-limited') {
    return edgeCode
  }

  // A response without the edge's error comes from something in front of it, which may go away.
  const isFromOtherServer = edgeCode === undefined && message === undefined

  // While a new secret is being deployed, the edge may refuse even a pass that it has just issued.
  const isStalePass = edgeCode === 'pass-expired' || edgeCode === 'pass-forged'
  if (isFromOtherServer || isStalePass || isTemporaryStatus(status)) {
    return 'edge-unreachable'
  }

  // The edge answers `not-found` if it lacks the route, which means that it runs another version.
  return edgeCode === 'not-found' ? 'version-mismatch' : 'not-allowed'
}
