// The routes for a mailbox's socket, for the list of its owner's devices, for the rules that say
// who may send to it, and for Web Push.

import * as v from 'valibot'
import { fromBase64url, toBase64url } from '../../protocol/core/base/formats/encoding.ts'
import { KIB } from '../../protocol/core/base/units.ts'
import { type RawValuesOf, readSettings } from '../../protocol/core/edge/settings/setting-types.ts'
import { WIRE_VERSION } from '../../protocol/core/wire/frame-registry.ts'
import { tagListing } from '../../protocol/mail/crypto/list-version.ts'
import { type VapidSubtle, vapidKey } from '../../protocol/mail/crypto/vapid.ts'
import {
  ANNOUNCEMENTS_HEADER,
  encodeMail,
  HELLO_HEADER,
  offeredHello,
} from '../../protocol/mail/frames.ts'
import { ACCESS_KEY_BYTES } from '../../protocol/mail/limits.ts'
import { MAILBOX_ACCESS_KEYS_MAX } from '../../protocol/mail/mailbox/limits.ts'
import { isPushService, PUSH_SETTINGS, type Subscription } from '../../protocol/mail/push.ts'
import { hash } from '../core/edge-keys.ts'
import type { EdgeContext, Routes } from '../core/feature.ts'
import { getPayer, pay } from '../core/payments.ts'
import { refuse, refuseUpgrade } from '../core/refusal.ts'
import { route } from '../core/route.ts'
import * as s from '../core/schema.ts'
import { socketRequest, socketRoute } from '../core/sockets.ts'
import { registerDevice } from './devices.ts'
import {
  findDeviceMailbox,
  getFirstMailbox,
  getOwner,
  type MailboxContext,
  mailboxQuery,
  OWNER,
  refuseUnknownDevice,
  SENDER,
} from './mailbox-objects.ts'
import { prekeyRoutes } from './prekey-routes.ts'

const DeviceList = s.titled('DeviceList', {
  devices: s.described('The active devices. Send one envelope to each', v.array(s.peerId)),
  version: s.described('Pass it as `listVersion` when you put envelopes', s.base64url),
  mailboxTags: s.described(
    'For each device, a value that changes if its mailbox is emptied',
    v.array(s.base64url),
  ),
  hasRemovals: s.described('Whether a device has ever been removed', v.optional(v.boolean())),
  lacksMail: s.described('Whether there are devices, but none with mail', v.optional(v.boolean())),
  unreadable: s.described(
    'The latest envelopes that a device could not decrypt',
    v.array(s.base64url),
  ),
  first: s.described(
    'The device that is used when a request does not name one',
    v.nullable(s.peerId),
  ),
})
const AccessRulesBody = v.pipe(
  s.strictObject({
    keys: s.described(
      'Access keys. A sender with one of these needs no proof of work',
      v.pipe(v.array(s.base64urlBytes(ACCESS_KEY_BYTES)), v.maxLength(MAILBOX_ACCESS_KEYS_MAX)),
    ),
    strangers: s.described(
      'Whether other senders may write with a login or a proof of work',
      v.boolean(),
    ),
  }),
  v.title('AccessRules'),
)

const path = { id: s.peerId }

export const mailboxRoutes: Routes = {
  ...socketRoute('/v1/mailboxes/:id', {
    summary: 'Open the socket of a mailbox, as its owner',
    access: OWNER,
    path,
    query: mailboxQuery,
    async handler(c) {
      const hello = offeredHello(c.req.header('Sec-WebSocket-Protocol'))
      if (hello === undefined) {
        return refuseUpgrade(c.req.raw, 'bad-request')
      }

      if (hello.version !== WIRE_VERSION) {
        return refuseUpgrade(c.req.raw, 'version-mismatch')
      }

      const device = await registerDevice(c)
      if (device instanceof Response) {
        return device
      }

      // The announcements say which of the owner's devices were displaced while this one was
      // offline.
      const headers = {
        [HELLO_HEADER]: toBase64url(encodeMail(hello)),
        [ANNOUNCEMENTS_HEADER]: device.announcements.map(toBase64url).join(),
      }

      return device.stub.fetch(await socketRequest(c, headers))
    },
    findObject: (c) => findDeviceMailbox(c),
  }),
  'GET /v1/mailboxes/:id/devices': route({
    summary: "List the devices of a mailbox's owner",
    access: SENDER,
    priority: 'normal',
    path,
    query: { network: s.network },
    responses: {
      200: s.json('The devices. The list is empty if none has set up mail', DeviceList),
    },
    async handler(c) {
      const listing = await getFirstMailbox(c, getOwner(c)).listing()
      const { devices: allDevices, activeIds, removedAtMs, unreadable } = listing
      const { mailboxTags, version } = await tagListing(hash, listing)

      const hasRemovals = removedAtMs !== undefined
      const lacksMail = activeIds.length === 0 && allDevices.some(({ isRemoved }) => !isRemoved)

      return c.json({
        devices: activeIds,
        mailboxTags,
        version,
        // This is the device in the first slot, even if it is inactive or has been removed.
        first: allDevices[0]?.id ?? null,
        unreadable,
        // The flags are present only if they are true.
        ...(hasRemovals && { hasRemovals }),
        ...(lacksMail && { lacksMail }),
      })
    },
  }),
  ...prekeyRoutes,
  'PUT /v1/mailboxes/:id/access': route({
    summary: 'Set who may write to the mailbox',
    access: OWNER,
    path,
    query: mailboxQuery,
    body: s.json('The complete access rules, which replace the previous ones', AccessRulesBody),
    // This limit leaves room for the maximum number of keys, plus the JSON around them.
    bytesMax: KIB,
    responses: { 204: { description: 'The rules have been applied' } },
    errors: {
      403: ['device-removed', 'token-stale'],
      404: ['no-such-mailbox'],
      409: ['too-many-devices'],
      415: ['unsupported-media-type'],
    },
    async handler(c) {
      const { keys, strangers } = c.req.valid('json')
      const device = await registerDevice(c)
      if (device instanceof Response) {
        return device
      }

      // The schema has checked that each key is base64url, so the filter only narrows the type.
      const decodedKeys = keys.map((key) => fromBase64url(key)).filter((key) => key !== undefined)
      const rules = { keys: decodedKeys, strangers }
      await device.stub.setAccess(rules, await getPayer(c))

      return c.body(null, 204)
    },
  }),
}

// ---- Web Push -----------------------------------------------------------------------------------

const ENDPOINT_LENGTH_MAX = 2_048

/** The storage rows that are charged for a subscription. */
const SUBSCRIPTION_ROWS = 3

const OWNER_ROUTE = { access: OWNER, path: { id: s.peerId }, query: mailboxQuery } as const

const SubscriptionBody = s.strictObject({
  endpoint: v.pipe(v.string(), v.maxLength(ENDPOINT_LENGTH_MAX)),
})

export const pushRoutes: Routes = {
  'GET /v1/push': route({
    summary: 'Get the public key with which this edge signs pushes',
    access: 'public',
    responses: {
      200: s.json("A browser's `applicationServerKey`", v.object({ key: s.base64url })),
    },
    errors: { 501: ['push-off'] },
    async handler(c) {
      const secret = readSecret(c)
      if (secret === undefined) {
        return refuseDisabled(c)
      }

      const vapid = await vapidKey(crypto.subtle as unknown as VapidSubtle, secret)
      return c.json({ key: vapid.publicKey })
    },
  }),
  'PUT /v1/mailboxes/:id/push': route({
    ...OWNER_ROUTE,
    summary: 'Subscribe to an empty push when mail arrives while the owner is offline',
    body: s.json("The `endpoint` of the browser's `PushSubscription`", SubscriptionBody),
    bytesMax: 2 * ENDPOINT_LENGTH_MAX,
    responses: {
      204: { description: 'The subscription has replaced any earlier one for this device' },
    },
    errors: { 404: ['no-such-mailbox'], 501: ['push-off'] },
    async handler(c) {
      if (readSecret(c) === undefined) {
        return refuseDisabled(c)
      }

      const { endpoint } = c.req.valid('json')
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
    },
  }),
  'DELETE /v1/mailboxes/:id/push': route({
    ...OWNER_ROUTE,
    summary: 'Unsubscribe from pushes',
    responses: { 204: { description: 'The device has no subscription' } },
    errors: { 404: ['no-such-mailbox'] },
    handler: (c) => storeSubscription(c, null),
  }),
}

function readSecret(c: EdgeContext) {
  return readSettings(PUSH_SETTINGS, c.env as RawValuesOf<typeof PUSH_SETTINGS>).PUSH_SECRET
}

function refuseDisabled(c: EdgeContext): Response {
  const problem = 'push is disabled on this edge; set the secret PUSH_SECRET to enable it'
  return refuse(c, 501, 'push-off', problem)
}

async function storeSubscription(
  c: MailboxContext,
  subscription: Subscription | null,
): Promise<Response> {
  const mailbox = await findDeviceMailbox(c)
  if (mailbox === undefined || !(await mailbox.acceptsMail())) {
    return refuseUnknownDevice(c)
  }

  // We charge the allowance only for subscribing, and include the cost of deleting the
  // subscription later. The subscription's bytes are covered by the cost of the mailbox, because
  // each subscription replaces the previous one.
  if (subscription !== null) {
    await pay(c, { rows: SUBSCRIPTION_ROWS, bytes: 0 })
  }

  await mailbox.subscribeToPush(subscription)
  return c.body(null, 204)
}
