// Sends requests to the routes of the users feature, and converts their failures into errors for
// the application.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { identityError } from '../../protocol/core/base/identity-errors.ts'
import type { RouteErrors } from '../../protocol/core/edge/error-response.ts'
import { type EdgeAccess, type EdgeRequest, responseError } from '../core/index.ts'
import { readEdgeError } from '../core/internals.ts'

/** The application's error for each of the edge's error codes. */
const REFUSALS: RouteErrors = {
  'identity-conflict': {
    code: 'identity-conflict',
    hint: "Give all of a user's devices the same identity with `identity: { name, secret }`. If the old identity is lost, connect with `replace: { identity: true }`.",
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
  'mailbox-full': {
    code: 'mailbox-full',
    hint: 'Try again after the user has opened or dismissed some of them.',
  },
}

/** Resolves to the body of the response. The `cause` of a refusal is the edge's own error code. */
export async function request<Body>(
  edge: EdgeAccess,
  path: string,
  init: EdgeRequest = {},
): Promise<Body> {
  try {
    const response = await edge.fetch(path, { ...init, withPass: true })
    if (response.ok) {
      return (await response.json()) as Body
    }

    throw await refusalToError(edge, response)
  } catch (cause) {
    if (cause instanceof WaypostError) {
      throw cause
    }

    throw new WaypostError('edge-unreachable', `no answer from ${edge.url.origin}`, { cause })
  }
}

async function refusalToError(edge: EdgeAccess, response: Response): Promise<WaypostError> {
  const { code, message = `status ${response.status}` } = await readEdgeError(response)
  if (code === 'identity-replaced' || code === 'device-removed') {
    return identityError(code, message, { cause: code })
  }

  return responseError(edge.url, response.status, await response.text(), REFUSALS)
}
