// The keys and record formats of mail's storage.
//
//   out/<message>        a message in the outbox
//   plaintext/<message>  its data, until all devices have acknowledged it
//   toUser/<message>     an unaddressed message, whose user's peer id we do not know yet
//   outStream/<id>       an outgoing sequence: how far each of its devices has got
//   receipt/<number>     a receipt that no listener has had yet
//   in/<message>         a received message that the application has not handled
//   part/<message>/<i>   a part that waits for other parts, or for an earlier message
//   inStream/<id>        an incoming sequence: what became of its messages
//   peer/<address>       the session record and access key for one device of a peer
//   prekeys, accessKey   this client's own keys
//
// A record that cannot be parsed is ignored. So raise `DEVICE_FORMAT` whenever a record changes, or
// an older tab would lose its sessions, and discard the mail that needs them.

import * as t from '../../protocol/core/base/formats/codec.ts'
import { peerIdCodec } from '../../protocol/core/identity/peer-id-codec.ts'
import { SESSION_RECORD } from '../../protocol/mail/crypto/session.ts'
import {
  ackKeyCodec,
  messageIdCodec,
  PART,
  STATUS_RANGES,
  sequenceIdCodec,
  sizedOptional,
} from '../../protocol/mail/envelope-content.ts'
import { ENVELOPE_ID_BYTES, priorityCodec } from '../../protocol/mail/frames.ts'
import { ACCESS_KEY_BYTES } from '../../protocol/mail/limits.ts'
import type { OutboxMessage } from '../../protocol/mail/outbox/types.ts'
import { OUTGOING_MAIL_FOLDER, type Storage } from '../host/index.ts'

export const PLAINTEXT = OUTGOING_MAIL_FOLDER
export const OWN_PREKEYS = 'prekeys'
export const ACCESS_KEY = 'accessKey'

export type Changes = Map<string, Uint8Array | undefined>

const VERSION = 1

/** Collects writes for a later commit. A `Changes` map does, and so does a `WriteBuffer`. */
interface ChangeSink {
  set(key: string, bytes: Uint8Array | undefined): unknown
}

/** Returns functions for the records under one key prefix, which share a codec. */
function table<Value>(folder: string, codec: t.Codec<Value>) {
  const versioned = t.prefixed(VERSION, codec)

  return {
    write(changes: ChangeSink, key: string, value: Value): void {
      changes.set(folder + key, t.encode(versioned, value))
    },

    delete(changes: ChangeSink, key: string): void {
      changes.set(folder + key, undefined)
    },

    async read(storage: Storage): Promise<Value[]> {
      const entries = await storage.list(folder)
      return entries.flatMap(([, bytes]) => t.tryDecode(versioned, bytes) ?? [])
    },
  }
}

const text = t.sized(t.text)
/** The other fields use `sizedOptional`, which fits only values of less than 256 bytes. */
const optionalText = t.sized(t.optional(t.text))
const accessKey = sizedOptional(t.bytes(ACCESS_KEY_BYTES))
/** When the mailbox stored the data, by the edge's clock. */
const storedAtMs = t.u48

const outMessageCodec = t.record({
  id: messageIdCodec,
  to: peerIdCodec,
  userId: optionalText,
  channel: text,
  priority: priorityCodec,
  expiresAtMs: t.u48,
  /** If the recipient has no device, the message waits at the edge instead of failing. */
  keepForNextLogin: t.flag,
  /** The size of its data under `plaintext/`, or 0 once that has been erased. */
  bytes: t.u32,
  /** Its position in its sequence. */
  number: t.u64,
  /**
   * A message is `queued` until it is in the recipient's mailboxes, and then `sent`. It is
   * `delivered` once a device has acknowledged it, and `handled` once the application there has
   * handled it.
   */
  state: t.oneOf('queued', 'sent', 'delivered', 'handled'),
  refusedBy: t.list(peerIdCodec, { count: t.u8 }),
})

export const OUT_MESSAGES = table(
  'out/',
  t.mapped(
    outMessageCodec,
    (stored): OutboxMessage => ({ ...stored, hasPlaintext: stored.bytes > 0 }),
    (message) => ({ ...message, bytes: message.hasPlaintext ? message.bytes : 0 }),
  ),
)

const unaddressedCodec = t.record({
  /** Restores the order of sending after a restart. */
  order: t.u48,
  id: messageIdCodec,
  userId: text,
  channel: text,
  priority: priorityCodec,
  expiresAtMs: t.u48,
  keepForNextLogin: t.flag,
  copyToSelf: t.flag,
  data: t.rest,
})
export type StoredUnaddressed = t.Infer<typeof unaddressedCodec>
export const UNADDRESSED = table('toUser/', unaddressedCodec)

/** How far a sequence has got at one of the recipient's devices. */
const deviceCursorCodec = t.record({
  id: peerIdCodec,
  /** The number of the last message that the device's mailbox has accepted. */
  storedThrough: t.u64,
  /** The number of the last message that the device itself has acknowledged. */
  acknowledgedThrough: t.u64,
  /** When to send the unacknowledged messages again, if the mailbox will delete them early. */
  repeatDateMs: sizedOptional(t.u48),
})

/** The secret with which one device encrypts its acknowledgements of a sequence. */
const ackKeyRecordCodec = t.record({
  secret: ackKeyCodec,
  device: peerIdCodec,
  /** The number of the last message that was sent with this key. */
  confirmsThrough: t.u64,
  /** True once we no longer attach the key to new messages. */
  isRetired: t.flag,
})

export const OUT_SEQUENCES = table(
  'outStream/',
  t.record({
    id: sequenceIdCodec,
    to: peerIdCodec,
    priority: priorityCodec,
    /** The number of the newest message, and when it was added. */
    lastNumber: t.u64,
    lastAddedDateMs: t.u48,
    /** The version of the recipient's list of devices. */
    listVersion: optionalText,
    /** When the edge last confirmed that list. */
    listedDateMs: t.u48,
    /**
     * The number of the newest message at that time. Later ones keep their plaintext, because the
     * recipient may have added a device that needs them.
     */
    listedThrough: t.u64,
    devices: t.list(deviceCursorCodec, { count: t.u8 }),
    keys: t.list(ackKeyRecordCodec),
  }),
)

const receiptCodec = t.record({
  /** Identifies the receipt, and grows with each new one. */
  order: t.u48,
  atMs: t.u48,
  id: messageIdCodec,
  to: sizedOptional(peerIdCodec),
  userId: optionalText,
  channel: text,
  state: t.oneOf('delivered', 'handled', 'failed', 'expired'),
})
export type StoredReceipt = t.Infer<typeof receiptCodec>
export const RECEIPTS = table('receipt/', receiptCodec)

export const IN_MESSAGES = table(
  'in/',
  t.record({
    from: peerIdCodec,
    sequenceId: sequenceIdCodec,
    number: t.u64,
    id: messageIdCodec,
    priority: priorityCodec,
    storedAtMs,
    data: t.rest,
  }),
)

export const IN_PARTS = table('part/', t.record({ from: peerIdCodec, storedAtMs, part: PART }))

export const IN_SEQUENCES = table(
  'inStream/',
  t.record({
    from: peerIdCodec,
    id: sequenceIdCodec,
    /** The device that gets our acknowledgements. */
    device: peerIdCodec,
    accessKey,
    ackKey: ackKeyCodec,
    /** The highest message number that has arrived. */
    highestSeenNumber: t.u64,
    lastArrivalDateMs: t.u48,
    /** Counts the changes of the sequence. */
    revision: t.u48,
    /** True until the sender or its mailbox has the acknowledgement of this revision. */
    isAckOwed: t.flag,
    /** What became of each message, as ranges of numbers. */
    ranges: STATUS_RANGES,
  }),
)

const remoteDeviceCodec = t.record({
  address: text,
  accessKey,
  /** True once we have written to the device. Such a record is evicted only if long unused. */
  isContact: t.flag,
  updatedAtMs: t.u48,
  /** Changes if the device loses its mailbox. Undefined until a list of devices has named it. */
  mailboxTag: optionalText,
  /** When the device was first missing from its identity's list. */
  unlistedAtMs: sizedOptional(t.u48),
  /** Since when the same encryption session has been the most recently used one. */
  sameSessionSinceMs: t.u48,
  /** Our latest encrypted messages, which the device may report as unreadable. */
  envelopeIds: t.list(t.base64url(ENVELOPE_ID_BYTES), { count: t.u8 }),
  sessionRecord: SESSION_RECORD,
})
export type RemoteDevice = t.Infer<typeof remoteDeviceCodec>
export const REMOTE_DEVICES = table('peer/', remoteDeviceCodec)

/** Describes the stored messages that have reached no device or mailbox, if there are any. */
export async function describeUnsentMail(storage: Storage): Promise<string | undefined> {
  const messages = await OUT_MESSAGES.read(storage)
  const unaddressed = await UNADDRESSED.read(storage)

  const queued = messages.filter(({ state }) => state === 'queued')
  const unsent = [
    ...queued.map(({ to, userId }) => userId ?? to),
    ...unaddressed.map(({ userId }) => userId),
  ]
  if (unsent.length === 0) {
    return undefined
  }

  const noun = unsent.length > 1 ? 'messages' : 'message'
  const recipients = [...new Set(unsent)].join(', ')
  return `${unsent.length} ${noun} to ${recipients}`
}
