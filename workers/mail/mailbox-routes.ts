// The routes for a mailbox's socket, for the prekeys that its owner publishes, and for the rules
// that say who may send to it.
//
// *Prekeys* are public keys that the owner publishes in advance, so that a sender can encrypt a
// first message while the owner is offline. A *one-time* prekey is handed out, or *drawn*, only
// once. A sender that has one of the owner's *access keys* is a contact. Any other sender is a
// *stranger*, and must do a proof of work.

import { makeChallenge } from '../../protocol/core/admission/challenge.ts'
import { SCOPE } from '../../protocol/core/admission/limits.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import { KIB, MINUTE_MS } from '../../protocol/core/base/units.ts'
import { WIRE_VERSION } from '../../protocol/core/wire/frame-registry.ts'
import { PREKEY_DRAW_COST } from '../../protocol/mail/cost.ts'
import type { PrekeyDrop } from '../../protocol/mail/crypto/drops.ts'
import {
  joinBundle,
  PUBLICATION_BYTES_MAX,
  verifyPublication,
} from '../../protocol/mail/crypto/prekey-publication.ts'
import {
  mailResource,
  PREKEY_PROOF_CONTENT,
  type ProofContext,
  senderSource,
  verifyProofOfWork,
} from '../../protocol/mail/crypto/put-proof.ts'
import {
  ANNOUNCEMENTS_HEADER,
  encodeMail,
  HELLO_HEADER,
  offeredHello,
} from '../../protocol/mail/frames.ts'
import { ACCESS_KEY_BYTES } from '../../protocol/mail/limits.ts'
import { activeDevices } from '../../protocol/mail/mailbox/devices.ts'
import { MAILBOX_ACCESS_KEYS_MAX } from '../../protocol/mail/mailbox/limits.ts'
import type { PrekeyDraw, PrekeyDrawResult } from '../../protocol/mail/mailbox/types.ts'
import { proofOfWorkAudience } from '../core/admission.ts'
import { admissionContext } from '../core/admission-context.ts'
import { getPayer, paidWrite } from '../core/budget.ts'
import type { EdgeContext, Routes } from '../core/feature.ts'
import { addressTag, limitedAddress } from '../core/middleware/client-address.ts'
import { extraBits } from '../core/middleware/rate-limit.ts'
import { type HttpRefusal, refuse, refuseUpgrade } from '../core/refusal.ts'
import { socketRequest, socketRoute } from '../core/routes/socket.ts'
import * as s from '../core/schema.ts'
import {
  addressedMailbox,
  deviceMailbox,
  isFromBackend,
  mailboxQuery,
  OWNER,
  refuseUnknownDevice,
  SENDER,
} from './admission.ts'
import { registerDevice } from './devices.ts'
import { tagListing } from './list-version.ts'

const DrawnPrekeys = s.object(
  {
    bundle: s.nullable(s.base64url),
    challenge: s.base64url,
    difficulty: s.count,
    proofOfWorkNeeded: s.described(
      'Whether repeating the request with a proof of work may yield a one-time prekey',
      s.flag,
    ),
  },
  'DrawnPrekeys',
)
const DeviceList = s.object(
  {
    devices: s.described('The active devices. Send one envelope to each', s.list(s.peerId)),
    version: s.described('Pass it as `listVersion` when you put envelopes', s.base64url),
    mailboxTags: s.described(
      'For each device, a value that changes if its mailbox is emptied',
      s.list(s.base64url),
    ),
    isMailOnly: s.optional(
      s.described('A removed device may still be in rooms, so do not use links', s.flag),
    ),
    hasRemovals: s.optional(s.described('Whether a device has ever been removed', s.flag)),
    unreadable: s.described(
      'The latest envelopes that a device could not decrypt',
      s.list(s.base64url),
    ),
    first: s.described(
      'The device that is used when a request does not name one',
      s.nullable(s.peerId),
    ),
  },
  'DeviceList',
)
const AccessRulesBody = s.object(
  {
    keys: s.described(
      'Access keys. A sender with one of these needs no proof of work',
      s.list(s.base64urlBytes(ACCESS_KEY_BYTES), { maxItems: MAILBOX_ACCESS_KEYS_MAX }),
    ),
    strangers: s.described('Whether other senders may write with a proof of work', s.flag),
  },
  'AccessRules',
)

const path = { id: s.peerId }
const query = mailboxQuery

export const mailboxRoutes: Routes = {
  ...socketRoute('/v1/mailboxes/:id', {
    summary: 'Open the socket of a mailbox, as its owner',
    access: OWNER,
    path,
    query,
    handler: openMailbox,
    objectOf: deviceMailbox,
  }),
  'GET /v1/mailboxes/:id/devices': {
    summary: "List the devices of a mailbox's owner",
    access: SENDER,
    priority: 'normal',
    path,
    query: { network: s.networkName },
    responses: {
      200: s.json('The devices. The list is empty if the owner has not registered any', DeviceList),
    },
    handler: listDevices,
  },
  'PUT /v1/mailboxes/:id/prekeys': {
    summary: 'Publish prekeys',
    access: OWNER,
    path,
    query,
    body: s.bytes('A publication (protocol/mail/crypto/README.md)'),
    bytesMax: PUBLICATION_BYTES_MAX,
    responses: {
      200: s.json(
        'The prekeys have been published',
        s.object(
          { oneTime: s.described('Total number of one-time prekeys left', s.count) },
          'PublishedPrekeys',
        ),
      ),
    },
    errors: {
      400: ['malformed'],
      403: ['wrong-key', 'wrong-signature'],
      404: ['no-such-mailbox'],
      410: ['expired'],
      415: ['unsupported-media-type'],
    },
    handler: publishPrekeys,
  },
  'GET /v1/mailboxes/:id/prekeys': {
    summary: 'Get prekeys for a first message, and a challenge for its proof of work',
    access: SENDER,
    // Sending a message starts with this request, so it has a higher priority than other reads.
    priority: 'normal',
    path,
    query: {
      ...query,
      challenge: s.described(
        'Return only a new challenge, without using up a prekey',
        s.only('only'),
      ),
      proofOfWork: s.described(
        '`<challenge>.<proofOfWork>` in base64url, for an empty envelope',
        s.text({ pattern: '^[A-Za-z0-9_-]{43}[.][A-Za-z0-9_-]{86}$' }),
      ),
    },
    responses: {
      200: s.json(
        'A prekey bundle and a challenge. Each one-time prekey is returned only once',
        DrawnPrekeys,
      ),
    },
    errors: { 404: ['no-such-mailbox'] },
    handler: drawPrekeys,
  },
  'PUT /v1/mailboxes/:id/access': {
    summary: 'Set who may write to the mailbox',
    access: OWNER,
    path,
    query,
    body: s.json('The complete access rules, which replace the previous ones', AccessRulesBody),
    // This limit leaves room for four keys of 43 characters each, plus the JSON around them.
    bytesMax: KIB,
    responses: { 204: { description: 'The rules have been applied' } },
    errors: {
      403: ['device-removed', 'token-stale'],
      404: ['no-such-mailbox'],
      409: ['too-many-devices'],
      415: ['unsupported-media-type'],
    },
    handler: setAccess,
  },
}

async function openMailbox(c: EdgeContext): Promise<Response> {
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

  const headers = {
    [HELLO_HEADER]: toBase64url(encodeMail(hello)),
    [ANNOUNCEMENTS_HEADER]: device.announcements.map(toBase64url).join(),
  }

  return device.stub.fetch(await socketRequest(c, headers))
}

/**
 * A device that has been removed may still be in rooms, where it could receive messages over links.
 * For this long after a removal, we therefore tell senders to use only the mailboxes. The device
 * loses its links within seconds, but a sender that is reconnecting learns of that later.
 */
const MAIL_ONLY_MS = MINUTE_MS

async function listDevices(c: EdgeContext): Promise<Response> {
  const listing = await addressedMailbox(c).stub.listing()
  const { all, removedAtMs, unreadable } = listing
  const body: s.TypeOf<typeof DeviceList> = {
    devices: activeDevices(all),
    ...(await tagListing(listing)),
    first: all[0]?.id ?? null,
    unreadable,
  }

  const isRemovalRecent = removedAtMs !== undefined && Date.now() - removedAtMs < MAIL_ONLY_MS
  const usesTokens = c.get('access') !== undefined
  const isMailOnly = isRemovalRecent && usesTokens

  // JSON leaves out the flags that are undefined.
  return c.json({
    ...body,
    hasRemovals: removedAtMs === undefined ? undefined : true,
    isMailOnly: isMailOnly ? true : undefined,
  })
}

const PUBLICATION_ERRORS: Readonly<Record<PrekeyDrop, HttpRefusal>> = {
  malformed: [400, 'malformed', 'the body is not a valid publication of prekeys'],
  'wrong-owner': [403, 'wrong-key', 'the publication belongs to another mailbox'],
  'too-early': [410, 'expired', 'the publication is dated in the future; check the clock'],
  expired: [410, 'expired', 'the publication has expired, or is valid for too long'],
  signature: [403, 'wrong-signature', 'the publication is not signed by the owner of the mailbox'],
  root: [403, 'wrong-signature', 'the one-time prekeys do not match the signed root'],
  path: [
    403,
    'wrong-signature',
    'the Merkle path of a one-time prekey does not lead to the signed root',
  ],
  'not-a-key': [400, 'malformed', 'a prekey is not a valid key'],
}

async function publishPrekeys(c: EdgeContext): Promise<Response> {
  const body = c.get('bytes')
  const context = await admissionContext(c.env)

  const problem = await verifyPublication(context, body, addressedMailbox(c).id, Date.now())
  if (problem !== undefined) {
    return refuse(c, ...PUBLICATION_ERRORS[problem])
  }

  const stub = await deviceMailbox(c)
  if (stub === undefined) {
    return refuseUnknownDevice(c)
  }

  return c.json({ oneTime: await stub.publish(body, await getPayer(c)) })
}

/**
 * Answers with a prekey bundle, and with a challenge that a stranger solves to send its message.
 */
async function drawPrekeys(c: EdgeContext): Promise<Response> {
  const { network, id } = addressedMailbox(c)
  const stub = await deviceMailbox(c)
  if (stub === undefined) {
    return refuseUnknownDevice(c)
  }

  const isChallengeOnly = c.req.query('challenge') === 'only'
  const { hash, ring, random, bits } = await admissionContext(c.env)
  const audience = await proofOfWorkAudience(c)

  // `drawn` stays undefined if the mailbox does not exist. Only a one-time prekey is charged for.
  let drawn: PrekeyDrawResult | undefined
  if (isChallengeOnly) {
    drawn = (await stub.opened()) ? {} : undefined
  } else {
    const keys = { hash, ring, mailbox: id, audience }
    const draw = async () => stub.draw(await readPrekeyDraw(c, keys))
    const usedOneTimePrekey = (result: PrekeyDrawResult | undefined) =>
      result?.oneTime !== undefined
    drawn = await paidWrite(c, PREKEY_DRAW_COST, draw, usedOneTimePrekey)
  }

  if (drawn === undefined) {
    const problem = 'this mailbox does not exist; its owner must open it first'
    return refuse(c, 404, 'no-such-mailbox', problem)
  }

  // The challenge gets harder under load. The application's server does no work.
  const nowMs = Date.now()
  const extra = extraBits(c.env, limitedAddress(c.req.raw, c.env), network, nowMs)
  const difficulty = isFromBackend(c) ? 0 : bits(nowMs, extra)
  const terms = { scope: SCOPE.mail, resource: await mailResource(hash, audience, id) }
  const challenge = await makeChallenge(hash, ring.current, terms, difficulty, nowMs, random)

  const { head, oneTime, proofOfWorkNeeded = false } = drawn
  const bundle = head === undefined ? null : toBase64url(joinBundle(head, oneTime))
  const body: s.TypeOf<typeof DrawnPrekeys> = {
    bundle,
    challenge: toBase64url(challenge),
    difficulty,
    proofOfWorkNeeded,
  }

  return c.json(body)
}

/**
 * Reads a sender's request for a one-time prekey. An invalid proof of work is treated as if there
 * were none.
 */
async function readPrekeyDraw(c: EdgeContext, keys: ProofContext): Promise<PrekeyDraw> {
  const source = await senderSource(keys.hash, keys.mailbox, await addressTag(c.req.raw, c.env))

  const parts = (c.req.query('proofOfWork') ?? '').split('.')
  const [challenge, proofOfWork] = parts.map((part) => fromBase64url(part))
  if (challenge === undefined || proofOfWork === undefined) {
    return { source, challenge: undefined }
  }

  const proof = { kind: 'proofOfWork', challenge, proofOfWork } as const
  const result = await verifyProofOfWork(keys, proof, PREKEY_PROOF_CONTENT, Date.now())
  const isValid = typeof result !== 'string'

  return { source, challenge: isValid ? toBase64url(challenge) : undefined }
}

async function setAccess(c: EdgeContext): Promise<Response> {
  const { keys, strangers } = c.get('body') as s.TypeOf<typeof AccessRulesBody>
  const device = await registerDevice(c)
  if (device instanceof Response) {
    return device
  }

  const rules = { keys: keys.flatMap((key) => fromBase64url(key) ?? []), strangers }
  await device.stub.setAccess(rules, await getPayer(c))

  return c.body(null, 204)
}
