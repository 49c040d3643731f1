// Encodes and decodes the frames of a mailbox socket. They are not in codec.ts, so clients without a mailbox do not
// load them. decodeMail throws only WireError.

import { CHALLENGE_BYTES, PROOF_OF_WORK_BYTES } from '../core/admission/layout.ts'
import { nameOf, Reader, WireError, Writer } from '../core/base/bytes.ts'
import type { Priority } from '../core/base/priority-queue.ts'
import { MAIL_FRAME, MAIL_PROOF } from './frame-types.ts'
import { MAILBOX_ACK_IDS_MAX } from './mailbox/limits.ts'
import { readPriority, writePriority } from './priority-byte.ts'

export const ENVELOPE_ID_BYTES = 16
const ACCESS_MAC_BYTES = 16
/** A reader's position in a mailbox. Only the mailbox reads its content (protocol/mail/mailbox/cursor.ts). */
export const CURSOR_BYTES = 34

export type Proof =
  | { readonly kind: 'access'; readonly day: number; readonly mac: Uint8Array }
  | { readonly kind: 'proofOfWork'; readonly challenge: Uint8Array; readonly proofOfWork: Uint8Array }

/** A request to store an envelope. It is the body of `POST /v1/mailboxes/:id/messages`. */
export interface PutRequest {
  readonly priority: Priority
  readonly ttlS: number
  readonly proof: Proof
  readonly envelope: Uint8Array
}

export interface HelloFrame {
  readonly kind: 'hello'
  readonly version: number
  readonly envelopes: number
  readonly bytes: number
  /** Empty: read from the beginning. */
  readonly cursor: Uint8Array
}
export interface ReadyFrame {
  readonly kind: 'ready'
  readonly version: number
  readonly keepAliveMs: number
  readonly stored: number
  readonly oneTimeLeft: number
}
export interface EnvelopeFrame {
  readonly kind: 'envelope'
  readonly id: Uint8Array
  readonly priority: Priority
  readonly hour: number
  /** The cursor for the next `hello`, if this is the last envelope that arrives before a reconnect. */
  readonly cursor: Uint8Array
  readonly envelope: Uint8Array
}
export interface MailAckFrame {
  readonly kind: 'ack'
  readonly ids: readonly Uint8Array[]
}
export interface PrekeysLeftFrame {
  readonly kind: 'prekeysLeft'
  readonly left: number
}

export type MailFrame = HelloFrame | ReadyFrame | EnvelopeFrame | MailAckFrame | PrekeysLeftFrame
export type MailFrameKind = MailFrame['kind']
type FrameOf<Kind extends MailFrameKind> = Extract<MailFrame, { kind: Kind }>

interface Layout<F> {
  write(frame: F, to: Writer): void
  read(from: Reader): F
}

/** Buffer sizes for the fields of a frame, with and without an envelope. A buffer that need not grow is copied once. */
const FIELDS_BYTES_MOST = 160
const FIELDS_SMALL_BYTES = 16

export function encodeMail(frame: MailFrame): Uint8Array<ArrayBuffer> {
  const bytes = 'envelope' in frame ? FIELDS_BYTES_MOST + frame.envelope.length : FIELDS_SMALL_BYTES
  const to = new Writer(bytes).u8(MAIL_FRAME[frame.kind])
  const layout = LAYOUTS[frame.kind] as Layout<MailFrame>
  layout.write(frame, to)
  return to.done()
}

/** Byte fields of the frame are views of `bytes`. */
export function decodeMail(bytes: Uint8Array): MailFrame {
  const from = new Reader(bytes)
  const kind = nameOf(MAIL_FRAME, from.u8())
  if (kind === undefined) throw new WireError('unknown-type')
  const frame = (LAYOUTS[kind] as Layout<MailFrame>).read(from)
  from.end()
  return frame
}

export function tryDecodeMail(bytes: Uint8Array): MailFrame | undefined {
  return attempt(() => decodeMail(bytes))
}

export function encodePutRequest(request: PutRequest): Uint8Array<ArrayBuffer> {
  const to = new Writer(FIELDS_BYTES_MOST + request.envelope.length)
  writeRequest(request, to)
  return to.done()
}

export function tryDecodePutRequest(bytes: Uint8Array): PutRequest | undefined {
  return attempt(() => readRequest(new Reader(bytes)))
}

function attempt<T>(read: () => T): T | undefined {
  try {
    return read()
  } catch (error) {
    if (error instanceof WireError) return undefined
    throw error
  }
}

function writeRequest({ priority, ttlS, proof, envelope }: PutRequest, to: Writer): void {
  writePriority(to, priority).u32(ttlS).u8(MAIL_PROOF[proof.kind])
  if (proof.kind === 'access') to.u32(proof.day).bytes(proof.mac)
  else to.bytes(proof.challenge).bytes(proof.proofOfWork)
  to.bytes(envelope)
}

function readRequest(from: Reader): PutRequest {
  const [priority, ttlS, proof] = [readPriority(from), from.u32(), readProof(from)]
  return { priority, ttlS, proof, envelope: from.rest() }
}

function readProof(from: Reader): Proof {
  const kind = nameOf(MAIL_PROOF, from.u8())
  switch (kind) {
    case 'access':
      return { kind, day: from.u32(), mac: from.bytes(ACCESS_MAC_BYTES) }
    case 'proofOfWork':
      return { kind, challenge: from.bytes(CHALLENGE_BYTES), proofOfWork: from.bytes(PROOF_OF_WORK_BYTES) }
    case undefined:
      throw new WireError('bad-value')
  }
}

const LAYOUTS: { readonly [Kind in MailFrameKind]: Layout<FrameOf<Kind>> } = {
  hello: {
    write: (f, to) => to.u8(f.version).u32(f.envelopes).u32(f.bytes).bytes(f.cursor),
    read: (from) => ({
      kind: 'hello',
      version: from.u8(),
      envelopes: from.u32(),
      bytes: from.u32(),
      cursor: from.rest(),
    }),
  },
  ready: {
    write: (f, to) => to.u8(f.version).u32(f.keepAliveMs).u32(f.stored).u16(f.oneTimeLeft),
    read: (from) => {
      const [version, keepAliveMs, stored, oneTimeLeft] = [from.u8(), from.u32(), from.u32(), from.u16()]
      from.rest() // Lax: later versions may add fields
      return { kind: 'ready', version, keepAliveMs, stored, oneTimeLeft }
    },
  },
  envelope: {
    write: (f, to) => writePriority(to.bytes(f.id), f.priority).u32(f.hour).bytes(f.cursor).bytes(f.envelope),
    read: (from) => {
      const [id, priority, hour] = [from.bytes(ENVELOPE_ID_BYTES), readPriority(from), from.u32()]
      return { kind: 'envelope', id, priority, hour, cursor: from.bytes(CURSOR_BYTES), envelope: from.rest() }
    },
  },
  ack: {
    write: (f, to) => {
      for (const id of f.ids) to.bytes(id)
    },
    read: (from) => {
      const ids: Uint8Array[] = []
      if (from.remaining > ENVELOPE_ID_BYTES * MAILBOX_ACK_IDS_MAX) throw new WireError('bad-value')
      while (from.remaining > 0) ids.push(from.bytes(ENVELOPE_ID_BYTES))
      return { kind: 'ack', ids }
    },
  },
  prekeysLeft: {
    write: (f, to) => to.u16(f.left),
    read: (from) => ({ kind: 'prekeysLeft', left: from.u16() }),
  },
}
