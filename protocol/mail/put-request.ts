// The wire format of a put, in which each envelope comes with a proof that its sender may write.
// mailbox/README.md shows the bytes.

import { CHALLENGE_BYTES, PROOF_OF_WORK_BYTES } from '../core/admission/limits.ts'
import * as t from '../core/base/formats/codec.ts'
import { priorityCodec } from './frames.ts'
import { MAIL_BATCH_ENVELOPES_MAX } from './limits.ts'

/** The ways in which a sender can prove that it may write to a mailbox. */
export const MAIL_PROOF = { access: 1, proofOfWork: 2, login: 3 } as const

/** A MAC made with one of the owner's access keys, a solved challenge, or the sender's login. */
const PROOF = t.union(
  {
    /** `day` is the day for which the MAC was made, counted from 1970. */
    access: { day: t.u32, mac: t.bytes(16) },
    proofOfWork: { challenge: t.bytes(CHALLENGE_BYTES), proofOfWork: t.bytes(PROOF_OF_WORK_BYTES) },
    /** This has no bytes, because the Worker has checked the credentials of the request. */
    login: {},
  },
  { numbers: MAIL_PROOF },
)
export type Proof = t.Infer<typeof PROOF>

/** A request to store one envelope. */
const PUT_REQUEST = t.record({
  priority: priorityCodec,
  /** How long the mailbox should keep the envelope, in seconds. */
  ttlS: t.u32,
  proof: PROOF,
  envelope: t.rest,
})
export type PutRequest = t.Infer<typeof PUT_REQUEST>
/**
 * The body of `POST /v1/mailboxes/:id/messages`. Its items are encoded put requests, so that each
 * can be refused separately.
 */
const PUT_BATCH = t.list(t.sized(t.rest, t.u32), { max: MAIL_BATCH_ENVELOPES_MAX })

/** Room for the fields that precede the envelope, so that the buffer does not have to grow. */
const FIELDS_BYTES_MAX = 160

export function encodePutRequest(request: PutRequest): Uint8Array<ArrayBuffer> {
  return t.encode(PUT_REQUEST, request, FIELDS_BYTES_MAX + request.envelope.length)
}

export const tryDecodePutRequest = (bytes: Uint8Array) => t.tryDecode(PUT_REQUEST, bytes)

export function encodePutBatch(requests: readonly PutRequest[]): Uint8Array<ArrayBuffer> {
  return joinPutBatch(requests.map(encodePutRequest))
}

/** Makes a batch from put requests that are already encoded. */
export const joinPutBatch = (requests: readonly Uint8Array[]) => t.encode(PUT_BATCH, requests)

/**
 * Splits a batch into its encoded put requests, which are views of `bytes`. Returns undefined if
 * the batch is malformed.
 */
export const trySplitPutBatch = (bytes: Uint8Array) => t.tryDecode(PUT_BATCH, bytes)

/** Why a mailbox refused a put. */
export const MAIL_REFUSALS = [
  'malformed', // The layout is wrong, or the envelope is not one of the four allowed sizes.
  'too-large', // The envelope exceeds the maximum size.
  'over-quota', // This mailbox is full, for this priority and kind of sender.
  'rate-limited', // Too many envelopes or bytes. Retry after the given delay.
  'bad-access', // The MAC was made for another key, day, mailbox or envelope.
  'not-logged-in', // The proof is a login, but the request's credentials name no user.
  // The proof of work is invalid, or is for another challenge, mailbox or envelope.
  'bad-proof-of-work',
  'stale-proof-of-work', // The challenge has expired. Fetch a new one.
  'blocked', // The owner does not accept mail from strangers.
  'no-such-mailbox', // The owner has never opened this mailbox.
  'internal', // The mailbox failed, and the put can be retried.
  'quota', // The sender's allowance is used up, or the edge has reached a Cloudflare limit.
] as const
export type MailRefusal = (typeof MAIL_REFUSALS)[number]

export function isMailRefusal(result: object | MailRefusal): result is MailRefusal {
  return typeof result === 'string'
}
