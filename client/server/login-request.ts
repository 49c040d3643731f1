// Reads and validates a page's request to the login handler.

import { LOGIN_ACTIONS, type LoginRequest } from '../../protocol/core/access/login.ts'
import { readStream } from '../../protocol/core/base/read-stream.ts'

const REQUEST_BYTES_MAX = 4_096

/** The headers of every response of the handler. */
export const NO_STORE = { 'Cache-Control': 'no-store', 'X-Content-Type-Options': 'nosniff' }

type ParsedRequest =
  | { readonly kind: 'valid'; readonly request: LoginRequest }
  | { readonly kind: 'refused'; readonly response: Response }

/**
 * Accepts only a POST with JSON. A page of another origin cannot send one without the server's
 * permission (CORS), and no cache stores the response to one.
 */
export async function readRequest(request: Request): Promise<ParsedRequest> {
  if (!(request instanceof Request)) {
    throw new TypeError('authorize: pass a standard `Request`, such as `c.req.raw` in hono')
  }

  if (request.method !== 'POST') {
    return refuse({ status: 405, headers: { ...NO_STORE, Allow: 'POST' } })
  }

  const isJson = /^application\/json\s*(;|$)/i.test(request.headers.get('Content-Type') ?? '')
  if (!isJson) {
    return refuse({ status: 415, headers: NO_STORE })
  }

  const body = await readStream(request.body, REQUEST_BYTES_MAX)
  const parsed = body && parseRequest(new TextDecoder().decode(body))
  return parsed ? { kind: 'valid', request: parsed } : refuse({ status: 400, headers: NO_STORE })
}

function parseRequest(text: string): LoginRequest | undefined {
  try {
    const { action, userId, network, wantsSecret, missingUserId = '' } = JSON.parse(text)
    const hasValidUser = [userId, network].every(
      (name) => name === undefined || typeof name === 'string',
    )
    if (!LOGIN_ACTIONS.includes(action) || !hasValidUser || typeof missingUserId !== 'string') {
      return undefined
    }

    return { action, userId, network, wantsSecret: wantsSecret === true, missingUserId }
  } catch {
    return undefined // The body is not a JSON object. The caller answers with status 400.
  }
}

function refuse(init: ResponseInit): ParsedRequest {
  const problem = 'This route answers only `createClient({ auth })`.'
  return { kind: 'refused', response: new Response(problem, init) }
}
