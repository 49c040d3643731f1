// The formats of a room's messages, on top of links and of the edge's log. WIRE.md has examples.

import { PRIORITIES, type Priority } from '../../core/base/containers/priority-queue.ts'
import * as t from '../../core/base/formats/basic-codecs.ts'
import { concat, utf8, Writer } from '../../core/base/formats/bytes.ts'
import { NO_BYTES } from '../../core/base/units.ts'
import { CONTEXTS } from '../../core/crypto/contexts.ts'
import { type AeadKey, SIZES } from '../../core/crypto/suite.ts'
import { type ConnectionKey, CREDENTIALS, type Verify } from '../../core/identity/credentials.ts'
import { type Mark, mark } from '../../core/wire/client-frames.ts'

export const KEY_ID_BYTES = 16

/** What a member of the application presents when it joins. Guests present nothing. */
export const ROOM_CREDENTIALS = t.record({
  endpoint: CREDENTIALS,
  /** Counts the client's joins. Each stay numbers its broadcasts from 1. */
  stay: t.u32,
  /** Empty unless the room has a password. */
  passwordProof: t.rest,
})

// ---- frames for the whole room ------------------------------------------------------------------

/** A broadcast's place among its sender's others. */
const PLACE = {
  mark,
  /** That of the broadcast before it. This tells a newcomer which one is its first. */
  previousSeenAtMs: t.u48,
  priority: t.oneOf(...PRIORITIES),
  /** The number of the previous broadcast of the same priority, or 0. */
  after: t.u32,
}

const ENCRYPTED = { keyId: t.bytes(KEY_ID_BYTES), nonce: t.bytes(SIZES.nonce) }

/** A frame is a header, the ciphertext if it has one, and a signature of both. */
const HEADER = t.union({
  broadcast: { ...PLACE, ...ENCRYPTED },
  /** Takes the place of a broadcast that was cancelled before it had left. */
  cancelled: PLACE,
  /** Says in the log that a broadcast exists, which is too large for it. */
  notice: PLACE,
  /** Later ones have a higher `version`. */
  unreliable: { version: t.u48, ...ENCRYPTED },
  presence: { version: t.u48, ...ENCRYPTED },
})

const HEADER_AND_REST = t.record({ header: HEADER, rest: t.rest })

export type Header = t.Infer<typeof HEADER>
export type Place = t.RecordOf<typeof PLACE>

/** The most that a frame adds to its plaintext. */
export const FRAME_OVERHEAD_BYTES = 160

/**
 * The plaintext of a broadcast. A fence has the `number` of the message to wait for, and the
 * member's alias as its `tag`.
 */
export const BROADCAST_BODY = t.record({
  fences: t.list(t.record({ tag: t.u48, number: t.u48 }), { count: t.u16 }),
  message: t.rest,
})

/**
 * The tag in a fence for a member that cannot know its alias yet. Others can recognize this one.
 */
export function publicTag(session: Uint8Array): number {
  return session.subarray(0, 6).reduce((tag, byte) => tag * 256 + byte, 0)
}

/** Whose frame it is. This is signed and authenticated with it, but not sent. */
export interface Origin {
  readonly room: string
  readonly session: Uint8Array
  readonly stay: number
}

export interface RoomFrame {
  readonly header: Header
  readonly size: number
  /** Resolves to false, unless the origin's connection key has signed the frame. */
  verify(verify: Verify): Promise<boolean>
  decrypt(cipher: AeadKey): Promise<Uint8Array | undefined>
}

export async function sealFrame(
  { sign }: ConnectionKey,
  origin: Origin,
  header: Header,
  content?: { readonly cipher: AeadKey; readonly plaintext: Uint8Array },
): Promise<Uint8Array> {
  const start = t.encode(HEADER, header)
  const context = describe(origin, start)

  const ciphertext =
    content && 'nonce' in header
      ? await content.cipher.seal(header.nonce, context, content.plaintext)
      : NO_BYTES

  return concat([start, ciphertext, await sign(CONTEXTS.roomFrame, concat([context, ciphertext]))])
}

/** Returns undefined if the frame is malformed. */
export function readFrame(origin: Origin, bytes: Uint8Array): RoomFrame | undefined {
  const signed = bytes.subarray(0, -SIZES.compactSignature)
  const decoded = t.tryDecode(HEADER_AND_REST, signed)
  if (decoded === undefined) {
    return undefined
  }

  const { header, rest: ciphertext } = decoded
  const context = describe(origin, signed.subarray(0, signed.length - ciphertext.length))

  return {
    header,
    size: bytes.length,
    verify: (verify) =>
      verify(CONTEXTS.roomFrame, concat([context, ciphertext]), bytes.subarray(signed.length)),
    decrypt: async (cipher) =>
      'nonce' in header ? cipher.open(header.nonce, context, ciphertext) : undefined,
  }
}

function describe({ room, session, stay }: Origin, header: Uint8Array): Uint8Array {
  const name = utf8(room)
  return new Writer().u16(name.length).bytes(name).bytes(session).u32(stay).bytes(header).done()
}

// ---- messages for one member, which travel over a link ------------------------------------------

/** Gives a member a room key (keys.ts). */
const GRANT = t.record({
  /** If false, `secret` is only the part that opens presence. */
  isWhole: t.flag,
  secret: t.bytes(SIZES.aeadKey),
  madeAtMs: t.u48,
  /** How much longer the giver would send with it. */
  usableMs: t.u32,
  readers: t.list(t.sized(t.text, t.u8), { count: t.u8 }),
})

export type Grant = t.Infer<typeof GRANT>

const keyIds = t.list(t.sized(t.text, t.u8), { count: t.u16 })

export const ROOM_MESSAGE = t.record({
  room: t.sized(t.text),
  /** That of the sender. */
  stay: t.u32,
  body: t.union({
    /** A sealed broadcast, exactly as it is in the log. */
    frame: { frame: t.rest },

    /** Asks for the broadcasts with these numbers, and whether to go on waiting at this fence. */
    resend: { from: t.u32, until: t.u32, fence: t.u48 },
    /** Nothing more will come of the broadcasts up to `mark`, or for the fences up to `fence`. */
    gone: { mark, fence: t.u48 },

    /** `isFromSender` means that the receiver has used these keys, and so must have them. */
    keysWanted: { isFromSender: t.flag, ids: keyIds },
    /** Of the `refused` keys, this member will never give more than this. */
    keys: { refused: keyIds, grants: t.list(GRANT) },
  }),
})

export type RoomMessage = t.Infer<typeof ROOM_MESSAGE>
export type RoomMessageBody = RoomMessage['body']
export type BodyOf<Kind extends RoomMessageBody['kind']> = Extract<RoomMessageBody, { kind: Kind }>

/** Where an application's message to one member belongs among its sender's broadcasts. */
export interface Position {
  readonly stay: number
  readonly priority: Priority
  /** What fences call this message. */
  readonly number: number
  /** A random number by which fences name its receiver. */
  readonly alias: number
  /** The number of the previous broadcast of the same priority, or 0. */
  readonly after: number
  /** The sender's latest broadcast of any priority. */
  readonly mark: Mark
}

export const POSITION: t.Codec<Position> = t.record({
  stay: t.u32,
  priority: PLACE.priority,
  number: t.u48,
  alias: t.u48,
  after: t.u32,
  mark,
})
