// `waypost/server`: what an application's own server does with its edge, in a Worker or in Node.
//
// Nothing here may import the client or its cryptography statically, because a Worker's request has
// only 10 ms of CPU time on the Free plan. That work is done in a Durable Object (member/).

import { type AttachmentCalls, attachmentCalls } from './attachment-calls.ts'
import { type FeedCalls, feedCalls } from './feed-calls.ts'
import { type LoginAccess, type LoginCalls, loginCalls } from './logins.ts'
import { type MemberCalls, memberCalls } from './member-calls.ts'
import { type BackendOptions, Transport } from './transport.ts'
import { type WebhookCalls, webhookCalls } from './webhook.ts'

export { SERVER_USER_ID } from '../../../protocol/core/access/server-user.ts'
export type { DocumentChange } from '../../../protocol/features/documents/crypto/webhook.ts'
export { type Access, createIdentitySecret, createToken } from '../../core/login/create-token.ts'
export type { RoomList } from './access-lists.ts'
export type { ListedAttachment } from './attachment-calls.ts'
export type { BackendPost } from './feed-calls.ts'
export type { BackendSendOptions, BackendVersionOptions, OnlineUser } from './member-calls.ts'
export type { BackendOptions, LoginAccess }

/** Your server's access to its edge. */
export interface Backend
  extends LoginCalls,
    MemberCalls,
    FeedCalls,
    AttachmentCalls,
    WebhookCalls {}

/**
 * Returns your server's access to its edge. It opens nothing, so you can call it in each request.
 *
 * @example
 * const backend = createBackend(env) // In the Worker that contains the edge
 * const acme = createBackend(env, { network: 'acme' }) // For one of your customers
 * const remote = createBackend(process.env, { edge: 'https://example.com/edge' }) // Anywhere else
 */
export function createBackend(env: unknown, options: BackendOptions = {}): Backend {
  // The type is `unknown`, because that is the type of `c.env` in a plain `new Hono()`.
  if (typeof env !== 'object' || env === null) {
    throw new TypeError("createBackend: pass the Worker's `env`, or `process.env` in Node")
  }

  const transport = new Transport(env, options)
  return {
    ...loginCalls(transport, env),
    ...memberCalls(transport, env),
    ...feedCalls(transport),
    ...attachmentCalls(transport),
    ...webhookCalls(env),
  }
}
