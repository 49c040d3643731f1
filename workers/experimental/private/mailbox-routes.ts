// The routes of the mailboxes for private messages. A private message passes through a chain of
// peers, and the last of them, the *delivery hop*, puts it into the recipient's mailbox if the
// sender asks for that. The mailboxes use mail's Durable Objects under separate ids, so ordinary
// mail never sees a private message and never sends a receipt for one. An *envelope* is an
// encrypted message.

import * as v from 'valibot'
import { fromBase64url, toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { SIZES } from '../../../protocol/core/crypto/suite.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import {
  confirmationId,
  privateMailboxId,
} from '../../../protocol/experimental/private/crypto/mailbox-id.ts'
import {
  MAILBOX_SALT_BYTES,
  PRIVATE_ENVELOPE_BYTES,
  PUT_HEADER_BYTES,
} from '../../../protocol/experimental/private/frames.ts'
import { MAILBOX_DELETES_MAX } from '../../../protocol/experimental/private/limits.ts'
import { ENVELOPE_ID_BYTES } from '../../../protocol/mail/frames.ts'
import { MAIL_TTL_MS } from '../../../protocol/mail/limits.ts'
import { MAILBOX_PAGE_ENVELOPES_MAX } from '../../../protocol/mail/mailbox/limits.ts'
import { mailboxObjectName } from '../../../protocol/mail/mailbox/object-name.ts'
import { joinPutBatch } from '../../../protocol/mail/put-request.ts'
import { hash } from '../../core/edge-keys.ts'
import type { EdgeContext, Env, Namespace, Routes } from '../../core/feature.ts'
import { getPayer, pay } from '../../core/payments.ts'
import { refuse } from '../../core/refusal.ts'
import { route } from '../../core/route.ts'
import * as s from '../../core/schema.ts'
import type { MailboxStub } from '../../mail/index.ts'
import { getDirectory, HOP_ENTRY_COST } from './directory-routes.ts'

interface Bindings extends Env {
  readonly MAILBOXES: Namespace<MailboxStub>
}

/** How much shorter than the full time to live a stored envelope's lifetime may appear. */
const EXPIRY_TOLERANCE_MS = 60_000
const SYNC_BYTES_MAX = 4_096
const PUT_BYTES = PUT_HEADER_BYTES + PRIVATE_ENVELOPE_BYTES
/**
 * A placeholder for the edge's identity, which `mailbox.put` needs only to check a proof of work.
 * Senders to a private mailbox show its access key instead of such a proof.
 */
const UNUSED_AUDIENCE = { audience: new Uint8Array(SIZES.hash) }

const SyncRequest = s.strictObject({
  salt: s.described(
    'Identifies the mailbox, together with the id of the caller',
    s.base64urlBytes(MAILBOX_SALT_BYTES),
  ),
  accessKey: s.described(
    'Opens the mailbox to senders that have this key, and to nobody else',
    v.optional(s.base64urlBytes(SIZES.hash)),
  ),
  cursor: v.optional(s.base64url),
  handled: s.described(
    'Ids of envelopes to delete',
    v.pipe(v.array(s.base64urlBytes(ENVELOPE_ID_BYTES)), v.maxLength(MAILBOX_DELETES_MAX)),
  ),
})
const Page = v.object({
  envelopes: v.array(v.object({ id: s.base64url, envelope: s.base64url })),
  cursor: s.base64url,
})

export const privateMailboxRoutes: Routes = {
  'POST /v1/private/mailbox': route({
    summary: "Open and read the caller's mailbox for private messages",
    access: { right: 'mail' },
    query: { network: s.network },
    body: s.json('Changes to the mailbox, and where to continue reading', SyncRequest),
    bytesMax: SYNC_BYTES_MAX,
    responses: { 200: s.json('The envelopes after the cursor', Page) },
    errors: { 400: ['malformed'] },
    /** Applies the owner's changes to its mailbox, and returns the next page of envelopes. */
    async handler(c) {
      const request = c.req.valid('json')
      const mailboxId = await privateMailboxId(hash, c.get('pass').subject, toBytes(request.salt))
      const mailbox = getMailbox(c, mailboxId)

      if (request.accessKey !== undefined) {
        const access = { keys: [toBytes(request.accessKey)], strangers: false }
        await mailbox.setAccess(access, await getPayer(c))
      }

      if (request.handled.length > 0) {
        await mailbox.acknowledge(request.handled.map(toBytes))
      }

      const cursor = request.cursor === undefined ? undefined : toBytes(request.cursor)
      const page = await mailbox.read(cursor, MAILBOX_PAGE_ENVELOPES_MAX, await getPayer(c))
      if (page === undefined) {
        const problem = 'invalid cursor; pass the cursor of the previous response, or none'
        return refuse(c, 400, 'malformed', problem)
      }

      const envelopes = page.envelopes.map(({ id, envelope }) => ({
        id: toBase64url(id),
        envelope: toBase64url(envelope),
      }))

      return c.json({ envelopes, cursor: toBase64url(page.cursor) })
    },
  }),
  'POST /v1/private/mailboxes/:id': route({
    summary: 'Put an envelope into a mailbox as a delivery hop, and confirm that publicly',
    access: { right: 'mail' },
    // A mailbox's id has the form of a peer id, although it belongs to no peer.
    path: { id: s.peerId },
    query: { network: s.network },
    body: s.bytes('Priority, time to live, access proof and an envelope of 16 KiB'),
    bytesMax: PUT_BYTES,
    responses: {
      200: s.json(
        'Whether the envelope was stored for its full lifetime. A refusal is not an error, because the hop only forwards the body',
        v.object({ isStored: v.boolean() }),
      ),
    },
    errors: { 400: ['malformed'] },
    /**
     * Stores an envelope that a delivery hop forwards. The sender would reveal itself by asking
     * whether it has arrived. We therefore publish a confirmation with the list of hops, which
     * everyone reads.
     */
    async handler(c) {
      const body = c.get('bodyBytes')
      if (body.length !== PUT_BYTES) {
        return refuse(c, 400, 'malformed', `the body must have ${PUT_BYTES} bytes`)
      }

      const mailboxId = c.req.valid('param').id
      const mailbox = getMailbox(c, mailboxId)
      const batchOfOne = joinPutBatch([body])
      const result = await mailbox.put(batchOfOne, UNUSED_AUDIENCE, await getPayer(c))

      const stored = result.ok ? result.stored[0] : undefined
      if (stored === undefined || hasShortenedLifetime(stored.expiresAtMs)) {
        return c.json({ isStored: false })
      }

      await confirmDelivery(c, await confirmationId(hash, mailboxId, stored.id))
      return c.json({ isStored: true })
    },
  }),
}

function getMailbox(c: EdgeContext, id: string): MailboxStub {
  const name = mailboxObjectName(c.get('network'), parsePeerId(id))
  return (c.env as Bindings).MAILBOXES.getByName(name)
}

/**
 * The sender does not authenticate an envelope's time to live, so a hop could shorten it to make
 * the message vanish. Such a delivery must not be confirmed.
 */
function hasShortenedLifetime(expiresAtMs: number): boolean {
  const expectedExpiryMs = Date.now() + MAIL_TTL_MS
  return expiresAtMs <= expectedExpiryMs - EXPIRY_TOLERANCE_MS
}

/**
 * Adds the confirmation to the calling hop's row in the list of hops. If the hop cannot pay for
 * that, the envelope stays unconfirmed, and its sender tries again through another hop.
 */
async function confirmDelivery(c: EdgeContext, id: string): Promise<void> {
  await pay(c, HOP_ENTRY_COST)

  const hop = peerIdText(c.get('pass').subject)
  await getDirectory(c).confirmDelivery(hop, id)
}

/**
 * Decodes a field whose format the schema has checked. Should that still fail, the result is empty.
 */
function toBytes(base64url: string): Uint8Array {
  return fromBase64url(base64url) ?? new Uint8Array()
}
