// Routes of Web Push: the edge's public key, and the subscription of a mailbox's owner.

import { type Given, readSettings } from '../../../protocol/core/edge/settings/setting-types.ts'
import { ownerCost } from '../../../protocol/mail/cost.ts'
import { type VapidSubtle, vapidKey } from '../../../protocol/mail/push/crypto/vapid.ts'
import { ENDPOINT_LENGTH_MAX, isPushService, PUSH_SETTINGS } from '../../../protocol/mail/push/limits.ts'
import type { Subscription } from '../../../protocol/mail/push/subscription.ts'
import { pay } from '../../core/budget.ts'
import type { EdgeContext, EdgeFeature } from '../../core/feature.ts'
import { refuse } from '../../core/refusal.ts'
import { base64url, json, object, peerId, text } from '../../core/schema.ts'
import { mailboxQuery, OWNER, ownMailbox } from '../index.ts'

const ofOwner = { access: OWNER, path: { id: peerId }, query: mailboxQuery } as const

export const push: EdgeFeature = {
  name: 'push',
  settings: PUSH_SETTINGS,
  routes: {
    'GET /v1/push': {
      summary: 'The key with which this edge signs pushes',
      access: 'public',
      answers: { 200: json("A browser's `applicationServerKey`", object({ key: base64url })) },
      errors: { 501: ['push-off'] },
      handler: publicKey,
    },
    'PUT /v1/mailboxes/:id/push': {
      ...ofOwner,
      summary: 'Send an empty push when mail arrives while the owner is away',
      body: json('Of a `PushSubscription`', object({ endpoint: text({ maxLength: ENDPOINT_LENGTH_MAX }) })),
      bytesMax: 2 * ENDPOINT_LENGTH_MAX,
      answers: { 204: { description: 'The subscription replaces the earlier one of this device' } },
      errors: { 404: ['no-such-mailbox'], 501: ['push-off'] },
      handler: subscribe,
    },
    'DELETE /v1/mailboxes/:id/push': {
      ...ofOwner,
      summary: 'Send no more pushes',
      answers: { 204: { description: 'The device has no subscription' } },
      errors: { 404: ['no-such-mailbox'] },
      handler: (c) => store(c, null),
    },
  },
}

const settingsOf = (c: EdgeContext) => readSettings(PUSH_SETTINGS, c.env as Given<typeof PUSH_SETTINGS>)
const refuseOff = (c: EdgeContext) =>
  refuse(c, 501, 'push-off', 'this edge sends no pushes; set the secret PUSH_SECRET')

async function publicKey(c: EdgeContext): Promise<Response> {
  const { PUSH_SECRET: secret } = settingsOf(c)
  if (secret === undefined) return refuseOff(c)
  const { publicKey: key } = await vapidKey(crypto.subtle as unknown as VapidSubtle, secret)
  return c.json({ key }, 200, { 'Cache-Control': 'no-store' })
}

async function subscribe(c: EdgeContext): Promise<Response> {
  const { PUSH_SECRET: secret, PUSH_SERVICES: services } = settingsOf(c)
  if (secret === undefined) return refuseOff(c)
  const url = URL.parse((c.get('body') as { endpoint: string }).endpoint)
  if (url === null || url.href.length > ENDPOINT_LENGTH_MAX || url.username + url.password !== '')
    return refuse(
      c,
      400,
      'malformed',
      `the body must be { endpoint }, an address of up to ${ENDPOINT_LENGTH_MAX} characters`,
    )
  if (!isPushService(services, url.origin))
    return refuse(c, 400, 'malformed', `${url.origin} is not a known push service; add it to PUSH_SERVICES`)
  return store(c, { endpoint: url.href, contact: new URL(c.req.url).origin })
}

async function store(c: EdgeContext, subscription: Subscription | null): Promise<Response> {
  const mailbox = await ownMailbox(c)
  if (mailbox instanceof Response) return mailbox
  // Subscribing pays for the deletion too. The cost of the mailbox covers the bytes, because each subscription replaces the last.
  if (subscription !== null) await pay(c, ownerCost(3))
  await mailbox.requestFeature('push', subscription)
  return c.body(null, 204)
}
