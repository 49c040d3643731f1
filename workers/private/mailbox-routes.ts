// The routes of mailboxes for private messages. They use mail's Durable Objects under separate ids, so
// ordinary mail never sees a private message and never sends a receipt for one.

import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import { parsePeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { ENVELOPE_ID_BYTES } from '../../protocol/mail/frames.ts'
import { MAIL_TTL_MS } from '../../protocol/mail/limits.ts'
import { mailboxObjectName } from '../../protocol/mail/mailbox/devices.ts'
import { MAILBOX_PAGE_ENVELOPES_MAX } from '../../protocol/mail/mailbox/limits.ts'
import { privateMailboxId, storedId } from '../../protocol/private/crypto/mailbox-id.ts'
import {
  MAILBOX_SALT_BYTES,
  PRIVATE_ENVELOPE_BYTES,
  PUT_HEADER_BYTES,
} from '../../protocol/private/frames.ts'
import { MAILBOX_DELETES_MAX } from '../../protocol/private/limits.ts'
import { passCheck } from '../core/admission-context.ts'
import { pay, payerOf } from '../core/budget.ts'
import type { EdgeContext, Env, Namespace, Routes } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import { readExactly } from '../core/request-body.ts'
import {
  base64url,
  base64urlOf,
  bytes,
  described,
  flag,
  json,
  list,
  networkName,
  object,
  optional,
  peerId,
  type TypeOf,
} from '../core/schema.ts'
import type { MailboxStub } from '../mail/index.ts'
import { directoryOf, HOP_ENTRY_COST, NOT_CACHED } from './directory-routes.ts'

interface Bindings extends Env {
  readonly MAILBOXES: Namespace<MailboxStub>
}

const VISIT_BYTES_MAX = 4_096
const PUT_BYTES = PUT_HEADER_BYTES + PRIVATE_ENVELOPE_BYTES
const Visit = object({
  salt: described('Identifies the mailbox, together with the id of the caller', base64urlOf(MAILBOX_SALT_BYTES)),
  accessKey: optional(
    described('Opens the mailbox to senders that have this key, and to nobody else', base64urlOf(SIZES.hash)),
  ),
  cursor: optional(base64url),
  handled: described(
    'Ids of envelopes to delete',
    list(base64urlOf(ENVELOPE_ID_BYTES), { maxItems: MAILBOX_DELETES_MAX }),
  ),
})
const Page = object({ envelopes: list(object({ id: base64url, envelope: base64url })), cursor: base64url })

export const privateMailRoutes: Routes = {
  'POST /v1/private/mailbox': {
    summary: "Open and read the caller's mailbox for private messages",
    access: { right: 'mail' },
    query: { network: networkName },
    body: json('Changes to the mailbox, and where to continue reading', Visit),
    bytesMax: VISIT_BYTES_MAX,
    answers: { 200: json('The envelopes after the cursor', Page) },
    errors: { 400: ['malformed'] },
    handler: syncMailbox,
  },
  'POST /v1/private/mailboxes/:id': {
    summary: 'Put an envelope into a mailbox as a delivery hop, and list its id in the directory',
    access: { right: 'mail' },
    path: { id: peerId },
    query: { network: networkName },
    body: bytes('Priority, time to live, access proof and an envelope of 16 KiB'),
    answers: {
      200: json('Whether the envelope was stored. A refusal is not an error, because the hop only forwards the body', object({ isStored: flag })),
    },
    errors: { 400: ['malformed'] },
    handler: putForUser,
  },
}

function mailboxAt(c: EdgeContext, id: string): MailboxStub {
  return (c.env as Bindings).MAILBOXES.getByName(mailboxObjectName(c.get('network'), parsePeerId(id)))
}

async function putForUser(c: EdgeContext): Promise<Response> {
  const put = await readExactly(c.req.raw, PUT_BYTES)
  if (put === undefined) return refuse(c, 400, 'malformed', `the body must have ${PUT_BYTES} bytes`)
  const mailbox = c.req.param('id') ?? ''
  // The audience matters only for proofs of work, and a body of this size has none.
  const { outcome, id } = await mailboxAt(c, mailbox).put(
    new Uint8Array(SIZES.hash),
    put,
    undefined,
    await payerOf(c),
  )
  // The proof does not cover the time to live, so the hop may have shortened it.
  const isStored = outcome.ok && id !== undefined && outcome.expiresAtMs > Date.now() + MAIL_TTL_MS - 60_000
  if (isStored) {
    const { hash } = await passCheck(c.env)
    await pay(c, HOP_ENTRY_COST)
    await directoryOf(c).stored(peerIdText(c.get('pass').subject), await storedId(hash, mailbox, id))
  }
  return c.json({ isStored }, 200, NOT_CACHED)
}

async function syncMailbox(c: EdgeContext): Promise<Response> {
  const visit = c.get('body') as TypeOf<typeof Visit>
  const decoded = (text = '') => fromBase64url(text) ?? new Uint8Array()
  const [salt, accessKey] = [decoded(visit.salt), decoded(visit.accessKey)]
  const handled = visit.handled.map(decoded)
  const { hash } = await passCheck(c.env)
  const mailbox = mailboxAt(c, await privateMailboxId(hash, c.get('pass').subject, salt))
  if (visit.accessKey !== undefined)
    await mailbox.setAccess({ keys: [accessKey], strangers: false }, await payerOf(c))
  if (handled.length > 0) await mailbox.deleteEnvelopes(handled)
  const page = await mailbox.page(
    visit.cursor === undefined ? undefined : decoded(visit.cursor),
    MAILBOX_PAGE_ENVELOPES_MAX,
    await payerOf(c),
  )
  if (page === undefined)
    return refuse(c, 400, 'malformed', 'invalid cursor; pass the cursor of the previous response, or none')
  const envelopes = page.envelopes.map(({ id, envelope }) => ({
    id: toBase64url(id),
    envelope: toBase64url(envelope),
  }))
  return c.json({ envelopes, cursor: toBase64url(page.cursor) }, 200, NOT_CACHED)
}
