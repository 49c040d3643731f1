// The entry point `waypost/edge`, which mounts the edge in your own Worker. Its types avoid
// Cloudflare's, so that they also compile in projects that use the DOM types.

import { deployment } from '../durable-objects/core/deployment.ts'
import type { Access, AccessRequest } from '../protocol/core/access/access.ts'
// The build leaves the optional features out of this list, since each has its own entry point.
import * as features from './features.ts'
import { edgeWith } from './mounted-edge.ts'

export type { Access }

/** What the edge asks your `authorize` hook about. */
export interface AuthorizeRequest extends AccessRequest {
  /** The client's request, for its headers and cookies. Do not read its body. */
  readonly request: Request
}

/** The options of `edge()`. */
export interface EdgeOptions<Env = unknown> {
  /** The path at which the edge is mounted. Default: '/edge'. */
  readonly path?: string
  /**
   * Decides who may enter. Return what the user may do, or false to refuse. The edge calls it for
   * each request, and about twice a minute for each open socket. Return an `expiresAt` to let
   * your answer stand for a socket until then, for at most ten minutes, which costs much less.
   *
   * @example
   * const waypost = edge({
   *   async authorize({ request }) {
   *     const user = await userOf(request) // Your own session lookup
   *     return user ? { userId: user.id, rooms: ['team-*'] } : false
   *   },
   * })
   */
  authorize?(request: AuthorizeRequest, env: Env): Access | false | Promise<Access | false>
  /**
   * Your partyserver classes, by the names of their bindings. The edge serves them at `/parties`.
   */
  readonly parties?: Readonly<Record<string, abstract new (...args: never[]) => object>>
}

/**
 * Creates the handler that answers Waypost's clients and serves the dashboard. Pass it every
 * request under `path`. Your Worker must also export the edge's Durable Object classes from
 * `waypost/edge/objects`.
 *
 * @example
 * const waypost = edge({ path: '/edge' })
 *
 * export default {
 *   fetch(request, env, context) {
 *     if (new URL(request.url).pathname.startsWith('/edge'))
 *       return waypost.fetch(request, env, context)
 *     return new Response('Hello from your own Worker')
 *   },
 * }
 */
export function edge<Env = unknown>(
  options?: EdgeOptions<Env>,
): {
  fetch(
    request: Request,
    env: Env,
    context: { waitUntil(promise: Promise<unknown>): void },
  ): Promise<Response>
} {
  return edgeWith(features, deployment)({ ...options })
}
