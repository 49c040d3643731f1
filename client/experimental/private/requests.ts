// Sends the HTTP requests of private routes to the edge, and converts their failures into errors.

import {
  foreignAnswerError,
  parseJsonBody,
  responseError,
} from '../../../protocol/core/edge/error-response.ts'
import type { FeatureHost } from '../../host/index.ts'

/**
 * Calls a route under /v1/private, with POST if there is a body. These are background requests, so
 * they stop once the edge has refused this client, and resume when `openPrivateRoutes` is called
 * again.
 */
export async function requestEdge<Answer>(
  host: FeatureHost,
  path: string,
  signal: AbortSignal,
  body?: object,
): Promise<Answer> {
  const encodedBody =
    body instanceof Uint8Array ? (body as Uint8Array<ArrayBuffer>) : JSON.stringify(body)
  const response = await host.edge.fetch(`v1/private/${path}`, {
    signal,
    isBackground: true,
    ...(body && { method: 'POST', body: encodedBody }),
  })

  const { status } = response
  const text = await response.text()
  if (!response.ok) {
    throw responseError(host.edge.url, status, text)
  }

  const answer = parseJsonBody(text)
  if (answer === undefined) {
    throw foreignAnswerError(host.edge.url)
  }

  return answer as Answer
}
