// The wire format between clients and mailboxes: the frames on the WebSocket over which an owner
// reads its mailbox, and the body of a *put*, the HTTP request with which a sender stores envelopes
// (encrypted messages). mailbox/README.md shows the bytes.
//
// A *prekey* is a public key that the owner leaves in its mailbox, so that senders can encrypt to
// it while it is offline. Most are used only once. An *access key* is a secret that the owner gives
// to its contacts, which lets them write without a proof of work.

import { CHALLENGE_BYTES, PROOF_OF_WORK_BYTES } from '../core/admission/limits.ts'
import * as t from '../core/base/codec.ts'
import { fromBase64url, toBase64url } from '../core/base/encoding.ts'
import { PRIORITIES } from '../core/base/priority-queue.ts'
import { PASS_SUBPROTOCOL_PREFIX, SUBPROTOCOL } from '../core/wire/frame-registry.ts'
import { MAIL_BATCH_ENVELOPES_MAX } from './limits.ts'
import { MAILBOX_ACK_IDS_MAX } from './mailbox/limits.ts'

export const ENVELOPE_ID_BYTES = 16
/**
 * The size of a cursor. A cursor records how far the owner has read. Cursors are opaque to everyone
 * but the mailbox (mailbox/cursor.ts).
 */
export const CURSOR_BYTES = 34

/**
 * Frame numbers, which are never reused. The core's frames `batch`, `refusal`, `passWanted` and
 * `pass` travel on the same socket, so these numbers must differ from theirs.
 */
export const MAIL_FRAME = {
  hello: 0x60,
  ready: 0x61,
  envelope: 0x65,
  ack: 0x66,
  prekeysLeft: 0x67,
  signedPrekey: 0x68,
  deviceReplaced: 0x69,
} as const

/** The ways in which a sender can prove that it may write to a mailbox. */
export const MAIL_PROOF = { access: 1, proofOfWork: 2 } as const

/** Why a mailbox refused a put. */
export const MAIL_REFUSALS = [
  'malformed', // The layout is wrong, or the envelope is not one of the four allowed sizes.
  'too-large', // The envelope exceeds the maximum size.
  'over-quota', // The mailbox is full for this priority and kind of sender.
  'rate-limited', // Too many envelopes or bytes. Retry after the given delay.
  'bad-access', // The MAC was made for another key, day, mailbox or envelope.
  // The proof of work is invalid, or is for another challenge, mailbox or envelope.
  'bad-proof-of-work',
  'stale-proof-of-work', // The challenge has expired. Fetch a new one.
  'blocked', // The owner does not accept mail from strangers.
  'no-such-mailbox', // The owner has never opened this mailbox.
  'internal', // The mailbox failed, and the put can be retried.
  'quota', // The edge has exhausted a storage budget or reached a Cloudflare plan limit.
] as const
export type MailRefusal = (typeof MAIL_REFUSALS)[number]

export function isMailRefusal(result: object | MailRefusal): result is MailRefusal {
  return typeof result === 'string'
}

export const priorityCodec = t.oneOf(...PRIORITIES)
const envelopeId = t.bytes(ENVELOPE_ID_BYTES)
const namedDevice = t.record({ id: t.sized(t.text, t.u8), name: t.sized(t.text, t.u8) })

/** The frames between a mailbox and its owner. */
export const MAIL_CODEC = t.union(
  {
    /**
     * Sent by the owner in the upgrade request, with its flow control window and a cursor. An empty
     * cursor starts from the beginning.
     */
    hello: { version: t.u8, envelopes: t.u32, bytes: t.u32, cursor: t.rest },
    /** The first frame that the mailbox sends. Later versions may add fields. */
    ready: t.extensible(
      t.record({ version: t.u8, keepAliveMs: t.u32, stored: t.u32, oneTimeLeft: t.u16 }),
    ),
    /**
     * Delivers an envelope to the owner. After a reconnect, sending `cursor` in `hello` resumes
     * after this envelope.
     */
    envelope: {
      id: envelopeId,
      priority: priorityCodec,
      storedAtMs: t.u48,
      cursor: t.bytes(CURSOR_BYTES),
      envelope: t.rest,
    },
    /** The owner has stored these envelopes, so the mailbox can delete them. */
    ack: { ids: t.list(envelopeId, { max: MAILBOX_ACK_IDS_MAX }) },
    /** Sent to the owner when few one-time prekeys are left. */
    prekeysLeft: { left: t.u16 },
    /**
     * Follows `ready` if the mailbox has prekeys, so that the owner can check that they are its
     * own.
     */
    signedPrekey: { publicKey: t.rest },
    /** The owner had too many devices, so `by` has displaced `device`. Sent on each connection. */
    deviceReplaced: { atMs: t.u48, device: namedDevice, by: namedDevice },
  },
  { numbers: MAIL_FRAME },
)
export type MailFrame = t.Infer<typeof MAIL_CODEC>
export type HelloFrame = Extract<MailFrame, { kind: 'hello' }>
export type DeviceReplacedFrame = Extract<MailFrame, { kind: 'deviceReplaced' }>
export type EnvelopeFrame = Extract<MailFrame, { kind: 'envelope' }>

/** A MAC made with one of the owner's access keys, or a solved challenge from the edge. */
const PROOF = t.union(
  {
    access: { day: t.u32, mac: t.bytes(16) },
    proofOfWork: { challenge: t.bytes(CHALLENGE_BYTES), proofOfWork: t.bytes(PROOF_OF_WORK_BYTES) },
  },
  { numbers: MAIL_PROOF },
)
export type Proof = t.Infer<typeof PROOF>

/** A request to store one envelope. */
const PUT_REQUEST = t.record({
  priority: priorityCodec,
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

/**
 * The encoder reserves this many bytes for the fields that precede an envelope, so that its buffer
 * never has to grow.
 */
const FIELDS_BYTES_MAX = 160
const SMALL_FRAME_BYTES = 32

export function encodeMail(frame: MailFrame): Uint8Array<ArrayBuffer> {
  const capacity =
    frame.kind === 'envelope' ? FIELDS_BYTES_MAX + frame.envelope.length : SMALL_FRAME_BYTES

  return t.encode(MAIL_CODEC, frame, capacity)
}

/** Returns undefined if the frame is malformed. Its byte fields are views of `bytes`. */
export const tryDecodeMail = (bytes: Uint8Array) => t.tryDecode(MAIL_CODEC, bytes)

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

// The upgrade request that opens a mailbox socket. The owner sends its hello and its *pass* (the
// token with which the edge has admitted it) as subprotocols. The Worker checks that the pass
// belongs to the owner, and forwards the hello to the object in a header that clients cannot set.

/** Prefix of the subprotocol that carries the owner's `hello`. */
const MAIL_SUBPROTOCOL_PREFIX = 'waypost.mail.'

/** The header in which the Worker forwards the owner's hello after checking the pass. */
export const HELLO_HEADER = 'x-waypost-hello'

/** The header with frames that the mailbox sends after `ready`, as a list in base64url. */
export const ANNOUNCEMENTS_HEADER = 'x-waypost-announcements'

/** Returns the WebSocket subprotocols that an owner offers when it opens its mailbox's socket. */
export function mailSubprotocols(hello: HelloFrame, pass: string): string[] {
  return [
    SUBPROTOCOL,
    MAIL_SUBPROTOCOL_PREFIX + toBase64url(encodeMail(hello)),
    PASS_SUBPROTOCOL_PREFIX + pass,
  ]
}

/** Returns the hello among the offered subprotocols. Returns undefined if there is no valid one. */
export function offeredHello(offered: string | null | undefined): HelloFrame | undefined {
  for (const part of (offered ?? '').split(',')) {
    const token = part.trim()
    if (token.startsWith(MAIL_SUBPROTOCOL_PREFIX)) {
      return tryDecodeHello(token.slice(MAIL_SUBPROTOCOL_PREFIX.length))
    }
  }

  return undefined
}

export function tryDecodeHello(encoded: string): HelloFrame | undefined {
  const bytes = fromBase64url(encoded)
  const frame = bytes && tryDecodeMail(bytes)
  return frame?.kind === 'hello' ? frame : undefined
}
