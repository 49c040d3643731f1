// HTTP routes for a mailbox's envelopes. Anyone can put one, but only the owner can read and delete
// them.

import * as v from 'valibot'
import { PRIORITIES } from '../../protocol/core/base/containers/priority-queue.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/formats/encoding.ts'
import {
  MAILBOX_ACK_IDS_MAX,
  MAILBOX_FRAME_BYTES_MAX,
  MAILBOX_PAGE_ENVELOPES_MAX,
} from '../../protocol/mail/mailbox/limits.ts'
import type { BatchOutcome } from '../../protocol/mail/mailbox/types.ts'
import type { MailRefusal } from '../../protocol/mail/put-request.ts'
import { proofOfWorkAudience } from '../bootstrap/passes.ts'
import { addressTag } from '../core/client-address.ts'
import type { Routes } from '../core/feature.ts'
import { getPayer } from '../core/payments.ts'
import { type ErrorStatus, refuse } from '../core/refusal.ts'
import { type RouteContext, route } from '../core/route.ts'
import * as s from '../core/schema.ts'
import {
  findDeviceMailbox,
  findUserSource,
  getFirstMailbox,
  getMailboxInSlot,
  getOwner,
  mailboxQuery,
  OWNER,
  receiptQuery,
  refuseUnknownDevice,
  SENDER,
} from './mailbox-objects.ts'

const StoredEnvelope = s.titled('StoredEnvelope', {
  id: s.base64url,
  known: s.described('Whether the mailbox already had this envelope', v.boolean()),
  expiresAt: s.ms,
})
const StoredEnvelopes = s.titled('StoredEnvelopes', {
  stored: v.array(StoredEnvelope),
  hasNewUnreadable: s.described(
    'The device list names unreadable envelopes that `listVersion` did not',
    v.optional(v.boolean()),
  ),
})
const EnvelopePage = s.titled('EnvelopePage', {
  messages: v.array(
    v.object({
      id: s.base64url,
      priority: v.picklist(PRIORITIES),
      storedAtMs: s.described('When it was stored', s.ms),
      envelope: s.base64url,
    }),
  ),
  cursor: s.described('Where the next page begins', s.base64url),
  more: v.boolean(),
})

const PUT_RESPONSES = {
  200: s.json('The listed envelopes were already stored', StoredEnvelopes),
  201: s.json('The listed envelopes have been stored', StoredEnvelopes),
}
type PutContext = RouteContext<{ responses: typeof PUT_RESPONSES }>

const path = { id: s.peerId }

/** 16 bytes in base64url. The last character holds only two bits, and so has four values. */
const ID_PATTERN = '[\\w-]{21}[AQgw]'
const ID_LIST_PATTERN = `^${ID_PATTERN}(,${ID_PATTERN})*$`

export const envelopeRoutes: Routes = {
  'POST /v1/mailboxes/:id/messages': route({
    summary: 'Put envelopes into a mailbox',
    description:
      'The response lists the stored envelopes. Resend any others. An error means that none was stored.',
    access: SENDER,
    path,
    query: {
      ...mailboxQuery,
      ...receiptQuery,
      listVersion: s.described(
        'Refuse the put if the devices have changed since this version of their list',
        v.optional(s.base64url),
      ),
    },
    body: s.bytes('A batch of envelopes with their proofs (protocol/mail/mailbox/README.md)'),
    bytesMax: MAILBOX_FRAME_BYTES_MAX,
    responses: PUT_RESPONSES,
    errors: {
      400: ['malformed'],
      403: ['bad-access', 'not-logged-in', 'bad-proof-of-work', 'blocked'],
      404: ['no-such-mailbox'],
      409: ['devices-changed'],
      410: ['stale-proof-of-work'],
      415: ['unsupported-media-type'],
      507: ['over-quota'],
    },
    /**
     * Stores a batch of envelopes. The request is idempotent, because a mailbox stores each
     * envelope only once.
     */
    async handler(c) {
      const owner = getOwner(c)
      const { device, listVersion, receipt } = c.req.valid('query')
      c.set('isAutomatic', receipt !== undefined)

      const target = { device, listVersion }
      const batch = c.get('bodyBytes')
      const payer = await getPayer(c)
      const context = {
        audience: await proofOfWorkAudience(c),
        addressHash: await addressTag(c.req.raw, c.env),
        userSource: await findUserSource(c),
      }

      const answer = await getFirstMailbox(c, owner).putOrRoute(target, batch, context, payer)

      switch (answer.kind) {
        case 'slot': {
          const outcome =
            answer.outcome ??
            (await getMailboxInSlot(c, owner, answer.slot).put(batch, context, payer))
          return answerPut(c, outcome, answer.hasNewUnreadable)
        }
        case 'unknownDevice':
          return refuseUnknownDevice(c)
        case 'devicesChanged': {
          const problem = 'the device list has changed; see GET /v1/mailboxes/:id/devices'
          return refuse(c, 409, 'devices-changed', problem)
        }
      }
    },
  }),
  'GET /v1/mailboxes/:id/messages': route({
    summary: "Read a mailbox's envelopes without deleting them",
    access: OWNER,
    path,
    query: {
      ...mailboxQuery,
      cursor: s.described('The cursor returned with the previous page', v.optional(s.base64url)),
      limit: s.described(
        'Maximum number of envelopes per page',
        v.optional(s.integer(1), MAILBOX_PAGE_ENVELOPES_MAX),
      ),
    },
    responses: { 200: s.json('A page', EnvelopePage) },
    errors: { 404: ['no-such-mailbox'] },
    async handler(c) {
      const { cursor, limit } = c.req.valid('query')
      const stub = await findDeviceMailbox(c)
      if (stub === undefined) {
        return refuseUnknownDevice(c)
      }

      const cursorBytes = cursor === undefined ? undefined : decodeOrEmpty(cursor)
      const page = await stub.read(cursorBytes, limit, await getPayer(c))
      if (page === undefined) {
        const problem = 'invalid cursor; use the cursor of the previous page, or none to start over'
        return refuse(c, 400, 'malformed', problem)
      }

      const messages = page.envelopes.map(({ id, priority, storedAtMs, envelope }) => ({
        id: toBase64url(id),
        priority,
        storedAtMs,
        envelope: toBase64url(envelope),
      }))

      return c.json({
        messages,
        cursor: toBase64url(page.cursor),
        more: page.more,
      })
    },
  }),
  'DELETE /v1/mailboxes/:id/messages/:ids': route({
    summary: 'Delete envelopes',
    // Deleting frees space, so it must keep working under overload.
    priority: 'critical',
    access: OWNER,
    path: {
      ...path,
      ids: s.described(
        'Ids of envelopes, separated by commas',
        v.pipe(
          v.string(),
          v.regex(
            new RegExp(ID_LIST_PATTERN),
            'must be ids of 16 bytes in base64url, separated by commas',
          ),
        ),
      ),
    },
    query: {
      ...mailboxQuery,
      unreadable: s.described('Tell senders that decryption failed', v.optional(v.literal('1'))),
    },
    responses: {
      200: s.json(
        'The number of envelopes deleted',
        s.titled('DeletedEnvelopes', { deleted: s.count }),
      ),
    },
    errors: { 404: ['no-such-mailbox'] },
    async handler(c) {
      const ids = c.req.valid('param').ids.split(',').map(decodeOrEmpty)
      if (ids.length > MAILBOX_ACK_IDS_MAX) {
        const problem = `${ids.length} ids in one request; at most ${MAILBOX_ACK_IDS_MAX} are allowed`
        return refuse(c, 413, 'too-large', problem)
      }

      const stub = await findDeviceMailbox(c)
      if (stub === undefined) {
        return refuseUnknownDevice(c)
      }

      if (c.req.valid('query').unreadable) {
        c.set('isAutomatic', true)
        await getFirstMailbox(c, getOwner(c)).noteUnreadable(
          ids.map(toBase64url),
          await getPayer(c),
        )
      }

      const deleted = await stub.acknowledge(ids)
      if (deleted === undefined) {
        return refuse(c, 500, 'internal', 'the mailbox could not delete the envelopes; try again')
      }

      return c.json({ deleted })
    },
  }),
}

const PUT_ERRORS: Readonly<Record<MailRefusal, readonly [ErrorStatus, string]>> = {
  malformed: [400, 'the body must be a batch of puts, with envelopes of 4, 16, 64 or 256 KiB'],
  'too-large': [413, `the body must have at most ${MAILBOX_FRAME_BYTES_MAX} bytes`],
  'over-quota': [507, 'the mailbox is full for this priority and sender; try again later'],
  'rate-limited': [429, 'the mailbox is receiving too many envelopes; try again later'],
  'bad-access': [
    403,
    'the access MAC is invalid; compute it with a current access key, for this mailbox, envelope and day',
  ],
  'not-logged-in': [403, 'the request names no user; send an access MAC or a proof of work'],
  'bad-proof-of-work': [
    403,
    'the proof of work is invalid; compute it for this mailbox and envelope, from the challenge in the proof',
  ],
  'stale-proof-of-work': [
    410,
    'the challenge has expired; get a new one from GET /v1/mailboxes/:id/prekeys?challenge=only',
  ],
  blocked: [403, 'the owner accepts envelopes only from contacts; send proof of an access key'],
  'no-such-mailbox': [404, 'this mailbox does not exist; its owner must open it first'],
  quota: [429, 'a quota of the edge is used up'],
  internal: [500, 'the mailbox could not store the envelope; send it again'],
}

function answerPut(c: PutContext, result: BatchOutcome, hasNewUnreadable: boolean): Response {
  if (!result.ok) {
    const { reason, retryAfterMs } = result
    const [status, problem] = PUT_ERRORS[reason]
    return refuse(c, status, reason, problem, { retryAfterMs })
  }

  const stored = result.stored.map(({ id, known, expiresAtMs }) => ({
    id: toBase64url(id),
    known,
    expiresAt: expiresAtMs,
  }))

  const hasNew = stored.some(({ known }) => !known)
  return c.json({ stored, ...(hasNewUnreadable && { hasNewUnreadable }) }, hasNew ? 201 : 200)
}

/**
 * Decodes a cursor or an id. Invalid base64url yields an empty array, which is not a valid cursor
 * or id.
 */
function decodeOrEmpty(text: string): Uint8Array {
  return fromBase64url(text) ?? new Uint8Array()
}
