// The Web Push routes, which serve the edge's public key and store the push subscription of a
// mailbox's owner.

import { type RawValuesOf, readSettings } from '../../protocol/core/edge/settings/setting-types.ts'
import { ownerCost } from '../../protocol/mail/cost.ts'
import { type VapidSubtle, vapidKey } from '../../protocol/mail/crypto/vapid.ts'
import { isPushService, PUSH_SETTINGS, type Subscription } from '../../protocol/mail/push.ts'
import { pay } from '../core/budget.ts'
import type { EdgeContext, Routes } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import * as s from '../core/schema.ts'
import { getBody } from '../core/routing/validation.ts'
import { mailboxQuery, OWNER } from './access.ts'
import { findDeviceMailbox, refuseUnknownDevice } from './mailbox-objects.ts'

const ENDPOINT_LENGTH_MAX = 2_048

/** The storage rows that are charged for a subscription. */
const SUBSCRIPTION_ROWS = 3

const OWNER_ROUTE = { access: OWNER, path: { id: s.peerId }, query: mailboxQuery } as const

const SubscriptionBody = s.object({ endpoint: s.text({ maxLength: ENDPOINT_LENGTH_MAX }) })

export const pushRoutes: Routes = {
  'GET /v1/push': {
    summary: 'Get the public key with which this edge signs pushes',
    access: 'public',
    responses: {
      200: s.json("A browser's `applicationServerKey`", s.object({ key: s.base64url })),
    },
    errors: { 501: ['push-off'] },
    handler: getPublicKey,
  },
  'PUT /v1/mailboxes/:id/push': {
    ...OWNER_ROUTE,
    summary: 'Subscribe to an empty push when mail arrives while the owner is offline',
    body: s.json("The `endpoint` of the browser's `PushSubscription`", SubscriptionBody),
    bytesMax: 2 * ENDPOINT_LENGTH_MAX,
    responses: {
      204: { description: 'The subscription has replaced any earlier one for this device' },
    },
    errors: { 404: ['no-such-mailbox'], 501: ['push-off'] },
    handler: subscribe,
  },
  'DELETE /v1/mailboxes/:id/push': {
    ...OWNER_ROUTE,
    summary: 'Unsubscribe from pushes',
    responses: { 204: { description: 'The device has no subscription' } },
    errors: { 404: ['no-such-mailbox'] },
    handler: (c) => storeSubscription(c, null),
  },
}

function readSecret(c: EdgeContext) {
  return readSettings(PUSH_SETTINGS, c.env as RawValuesOf<typeof PUSH_SETTINGS>).PUSH_SECRET
}

function refuseDisabled(c: EdgeContext): Response {
  const problem = 'push is disabled on this edge; set the secret PUSH_SECRET to enable it'
  return refuse(c, 501, 'push-off', problem)
}

async function getPublicKey(c: EdgeContext): Promise<Response> {
  const secret = readSecret(c)
  if (secret === undefined) {
    return refuseDisabled(c)
  }

  const vapid = await vapidKey(crypto.subtle as unknown as VapidSubtle, secret)
  return c.json({ key: vapid.publicKey })
}

async function subscribe(c: EdgeContext): Promise<Response> {
  if (readSecret(c) === undefined) {
    return refuseDisabled(c)
  }

  const { endpoint } = getBody(c, SubscriptionBody)
  const url = URL.parse(endpoint)
  if (url === null || url.href.length > ENDPOINT_LENGTH_MAX || url.username || url.password) {
    const problem = `the body must be { endpoint }, with a URL of at most ${ENDPOINT_LENGTH_MAX} characters`
    return refuse(c, 400, 'malformed', problem)
  }

  if (!isPushService(url.origin, c.env)) {
    const problem = `${url.origin} is not a known push service; use Chrome, Firefox, Safari or Edge`
    return refuse(c, 400, 'malformed', problem)
  }

  return storeSubscription(c, { endpoint: url.href, contact: new URL(c.req.url).origin })
}

async function storeSubscription(
  c: EdgeContext,
  subscription: Subscription | null,
): Promise<Response> {
  const mailbox = await findDeviceMailbox(c)
  if (mailbox === undefined || !(await mailbox.acceptsMail())) {
    return refuseUnknownDevice(c)
  }

  // We charge the storage budget only for subscribing, and include the cost of deleting the
  // subscription later. The subscription's bytes are covered by the cost of the mailbox, because
  // each subscription replaces the previous one.
  if (subscription !== null) {
    await pay(c, ownerCost(SUBSCRIPTION_ROWS))
  }

  await mailbox.subscribe(subscription)
  return c.body(null, 204)
}
