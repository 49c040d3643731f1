// Sends requests to the routes of the users feature, and converts their failures into errors for
// the application.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { identityError } from '../../../protocol/core/base/identity-errors.ts'
import {
  parseEdgeError,
  parseJsonBody,
  type RouteErrors,
  responseError,
} from '../../../protocol/core/edge/error-response.ts'
import { type EdgeAccess, type EdgeRequest, waitOutRateLimit } from '../../host/index.ts'

/** The application's error for each of the edge's error codes. */
const REFUSALS: RouteErrors = {
  'identity-conflict': {
    code: 'identity-conflict',
    hint: "Give all of a user's devices the same identity with `identity: { name, secret }`. If the old identity is lost, pass `replace: { identity: true }`.",
  },
  'identity-foreign': {
    code: 'identity-conflict',
    hint: "Name the identity after the user's id, and give each user another secret.",
  },
  'too-many-devices': {
    code: 'too-many-devices',
    hint: 'Close the application on another device, or call `signOutEverywhere({ auth })`.',
  },
  'token-stale': {
    code: 'not-allowed',
    hint: "Return a new token from each call of `token()`, and check your server's clock.",
  },
  // Too many documents have been shared with the recipient, and wait to be opened.
  'mailbox-full': {
    code: 'mailbox-full',
    hint: 'They are a member now, but it is not on their list. Send them its `url`, or add them again once they have opened or dismissed others.',
  },
}

/**
 * Sends a request with this client's pass, and resolves to the body of the response. The `cause` of
 * a refusal is the edge's own error code.
 */
export function requestDirectory<Body>(
  edge: EdgeAccess,
  path: string,
  init: EdgeRequest = {},
): Promise<Body> {
  return waitOutRateLimit(() => requestOnce<Body>(edge, path, init), init.signal)
}

async function requestOnce<Body>(edge: EdgeAccess, path: string, init: EdgeRequest): Promise<Body> {
  const throwUnreachable = (cause: unknown): never => {
    throw toUnreachableError(edge, cause)
  }

  const response = await edge.fetch(path, { ...init, withPass: true }).catch(throwUnreachable)
  if (response.ok) {
    return response.json().catch(throwUnreachable)
  }

  throw toRefusalError(edge, response.status, await response.text().catch(throwUnreachable))
}

/** An error of our own, such as a failure to get a token, already names the real cause. */
function toUnreachableError(edge: EdgeAccess, cause: unknown): WaypostError {
  return cause instanceof WaypostError
    ? cause
    : new WaypostError('edge-unreachable', `no answer from ${edge.url.origin}`, { cause })
}

function toRefusalError(edge: EdgeAccess, status: number, text: string): WaypostError {
  const { code, message = `status ${status}` } = parseEdgeError(parseJsonBody(text))

  // These two errors also need a `reason`, which the table cannot give them.
  if (code === 'identity-replaced' || code === 'device-removed') {
    return identityError(code, message, { cause: code })
  }

  return responseError(edge.url, status, text, REFUSALS)
}
