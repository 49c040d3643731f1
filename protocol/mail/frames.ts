// The frames on the WebSocket over which an owner reads envelopes from its mailbox.
// mailbox/README.md shows the bytes.

import { PRIORITIES } from '../core/base/containers/priority-queue.ts'
import * as t from '../core/base/formats/codec.ts'
import { fromBase64url, toBase64url } from '../core/base/formats/encoding.ts'
import { PASS_SUBPROTOCOL_PREFIX, SUBPROTOCOL } from '../core/wire/frame-registry.ts'
import { type SubprotocolHeader, valuesWithPrefix } from '../core/wire/subprotocols.ts'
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

export const priorityCodec = t.oneOf(...PRIORITIES)
const envelopeId = t.bytes(ENVELOPE_ID_BYTES)
const namedDevice = t.record({ id: t.sized(t.text, t.u8), name: t.sized(t.text, t.u8) })

/** The frames between a mailbox and its owner. */
export const MAIL_CODEC = t.union(
  {
    /** Sent by the owner in the upgrade request. */
    hello: {
      version: t.u8,
      /** Flow control: how many envelopes, and how many bytes, may be unacknowledged at once. */
      envelopes: t.u32,
      bytes: t.u32,
      /** Where to resume. An empty cursor starts from the beginning. */
      cursor: t.rest,
    },
    /** The first frame that the mailbox sends. Later versions may add fields. */
    ready: t.extensible(
      t.record({
        version: t.u8,
        keepAliveMs: t.u32,
        /** How many envelopes are in the mailbox. */
        stored: t.u32,
        /** How many one-time prekeys the mailbox can still hand out. */
        oneTimeLeft: t.u16,
      }),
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

/** The encoder's buffer starts at this size, and grows if a frame needs more. */
const INITIAL_CAPACITY_BYTES = 32
/** Room for the fields that precede an envelope, so that a large buffer does not have to grow. */
const FIELDS_BYTES_MAX = 160

export function encodeMail(frame: MailFrame): Uint8Array<ArrayBuffer> {
  const capacity =
    frame.kind === 'envelope' ? FIELDS_BYTES_MAX + frame.envelope.length : INITIAL_CAPACITY_BYTES

  return t.encode(MAIL_CODEC, frame, capacity)
}

/** Returns undefined if the frame is malformed. Its byte fields are views of `bytes`. */
export const tryDecodeMail = (bytes: Uint8Array) => t.tryDecode(MAIL_CODEC, bytes)

// ---- opening the socket -------------------------------------------------------------------------
//
// The owner sends its `hello` frame and its pass as subprotocols. The Worker checks that the pass
// belongs to the owner, and forwards the request to the mailbox's Durable Object, with headers that
// clients cannot set.

/** Prefix of the subprotocol that carries the owner's `hello`. */
const MAIL_SUBPROTOCOL_PREFIX = 'waypost.mail.'

/** The header in which the Worker forwards the owner's hello after checking the pass. */
export const HELLO_HEADER = 'x-waypost-hello'

/**
 * Tells a connecting device which of the owner's devices were replaced while it was offline. The
 * Worker fills this header with `deviceReplaced` frames, in base64url and separated by commas, and
 * the mailbox sends them over the new socket.
 */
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
export function offeredHello(header: SubprotocolHeader): HelloFrame | undefined {
  const [encoded] = valuesWithPrefix(header, MAIL_SUBPROTOCOL_PREFIX)
  return encoded === undefined ? undefined : tryDecodeHello(encoded)
}

export function tryDecodeHello(encoded: string): HelloFrame | undefined {
  const bytes = fromBase64url(encoded)
  const frame = bytes && tryDecodeMail(bytes)
  return frame?.kind === 'hello' ? frame : undefined
}
