// Receives the webhook with which the edge reports that a room's document has changed.
// protocol/features/documents/crypto/webhook.ts describes the request.

import { readStream } from '../../../protocol/core/base/read-stream.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import {
  type DocumentChange,
  SIGNATURE_HEADER,
  verifyWebhook,
} from '../../../protocol/features/documents/crypto/webhook.ts'
import { isOutage, logProblem, requireTokenSecret } from './transport.ts'

/** The edge's requests are smaller, because they contain only a bounded number of names. */
const REQUEST_BYTES_MAX = 4_096

const REFUSALS = {
  forged: "it is not signed with this server's TOKEN_SECRET",
  outdated: "its signature is not of this time, so check this server's clock",
}

/** The calls of a `Backend` that concern the webhook. */
export interface WebhookCalls {
  /**
   * Returns the handler for the route that the edge's setting `DOCUMENT_WEBHOOK_URL` names. It
   * calls the listener at least once after a room's document or one of its feeds has changed, and
   * at most once in ten seconds for each document. It does so for all networks.
   *
   * If the listener throws or takes more than 30 seconds, the edge calls again later. A request
   * without the edge's signature gets status 401.
   *
   * @example
   * const backend = createBackend(env)
   * const handle = backend.onDocumentChange(async ({ room, isDeleted }) => {
   *   console.log(room, isDeleted ? 'is gone' : (await backend.readDocument(room)).toJSON())
   * })
   */
  onDocumentChange(
    listener: (change: DocumentChange) => unknown,
  ): (request: Request) => Promise<Response>
}

export function webhookCalls(env: object): WebhookCalls {
  return {
    onDocumentChange(listener) {
      if (typeof listener !== 'function') {
        throw new TypeError('onDocumentChange: pass a function')
      }

      return (request) => handleWebhook(request, env, listener)
    },
  }
}

async function handleWebhook(
  request: Request,
  env: object,
  listener: (change: DocumentChange) => unknown,
): Promise<Response> {
  if (!(request instanceof Request)) {
    throw new TypeError('onDocumentChange: pass a standard `Request`, such as `c.req.raw` in hono')
  }

  // We read the secret only now, because frameworks load their routes in a build that has none.
  const secret = requireTokenSecret(env, 'onDocumentChange: to verify the webhook')
  const signature = request.headers.get(SIGNATURE_HEADER) ?? ''
  const body = await readStream(request.body, REQUEST_BYTES_MAX)
  if (body === undefined) {
    return new Response(null, { status: 413 })
  }

  const subtle = crypto.subtle as unknown as Subtle
  const verdict = await verifyWebhook(subtle, { secret, body, nowMs: Date.now() }, signature)
  if (verdict !== 'valid') {
    const problem = `a call of the webhook was refused, because ${REFUSALS[verdict]}`
    logProblem(verdict, problem)
    return new Response(problem, { status: 401 })
  }

  const change: DocumentChange = JSON.parse(new TextDecoder().decode(body))
  try {
    await listener(change)
    return new Response(null, { status: 204 })
  } catch (error) {
    // Most listeners read the document, so an outage makes them fail for every room.
    if (isOutage(error)) {
      logProblem('webhook', `the listener of onDocumentChange cannot use the edge: ${error}`)
      return new Response(null, { status: 503 })
    }

    // biome-ignore lint/suspicious/noConsole: the application must see its own error
    console.error('Waypost: the listener of onDocumentChange failed for', change.room, error)
    return new Response(null, { status: 500 })
  }
}
