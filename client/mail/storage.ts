// Names and layouts of what mail stores.
//
//   out/<message>               a message in the outbox          out/<message>/<i>   its parts, plain or encrypted
//   unread/<peer>/<message>     the record of a sent message, until its receipt comes or a later message is mailed
//   in/<number>                 a received message that the application has not handled
//   part/<peer>/<message>/<i>   a part of an incomplete message
//   peer/<address>              the session with a device of a peer, and its access key
//   receipts/<peer>             receipts that are still to be sent to it
//   ids/<number>                a block of ids of received messages
//   published/<edge>            the hour of the prekey that an edge was last given
//   prekeys, access             this client's own keys
//   device                      the id of this device
//
// The storage is encrypted, so a record that cannot be read is one of another version. It is ignored.

import { Reader, WireError, Writer } from '../../protocol/core/base/bytes.ts'
import type { Priority } from '../../protocol/core/base/priority-queue.ts'
import {
  ACCESS_KEY_BYTES,
  type MailReceipt,
  MESSAGE_ID_BYTES,
  type ReceiptState,
} from '../../protocol/mail/envelope-content.ts'
import { readPriority, writePriority } from '../../protocol/mail/priority-byte.ts'

export const OUT = 'out/'
const UNREAD = 'unread/'
export const IN = 'in/'
export const PART = 'part/'
export const PEER = 'peer/'
export const RECEIPTS = 'receipts/'
export const IDS = 'ids/'
export const PREKEYS = 'prekeys'
export const DEVICE = 'device'
export const ACCESS = 'access'

export type Changes = Map<string, Uint8Array | undefined>

export function numbered(prefix: string, number: number): string {
  return prefix + number
}

export function numberOf(prefix: string, name: string): number {
  return Number(name.slice(prefix.length))
}

export function outName(id: string, part: number): string {
  return `${OUT}${id}/${part}`
}

export function unreadName(to: string, id = ''): string {
  return `${UNREAD}${to}/${id}`
}

export function partName(from: string, id: string, index: number): string {
  return `${PART}${from}/${id}/${index}`
}

/** A message in the outbox. Its parts are stored under names of their own. */
export interface OutRecord {
  readonly to: string
  readonly priority: Priority
  /** Messages are numbered in the order in which they were sent. */
  readonly order: number
  readonly sentAtMs: number
  readonly expiresAtMs: number
  /** False if it has receipts only. */
  readonly isMessage: boolean
  readonly parts: number
  /** How many of the envelopes the mailbox has. Undefined while the parts are not encrypted. */
  readonly stored: number | undefined
  /** The devices that it is encrypted for. Each has an equal run of the envelopes. An empty address: that mailbox refused it. */
  readonly addresses: readonly string[]
  /** The receipts inside its envelopes. They are owed again if it never leaves. */
  readonly receipts: readonly MailReceipt[]
}

const VERSION = 1
const NOT_SEALED = 0xffff

export function packOut(record: OutRecord): Uint8Array {
  const to = writePriority(new Writer(96).u8(VERSION), record.priority)
  const receipts = packReceipts(record.receipts)
  to.u16(receipts.length).bytes(receipts)
  to.u64(record.order).u64(record.sentAtMs).u64(record.expiresAtMs)
  return to
    .u8(record.isMessage ? 1 : 0)
    .u16(record.parts)
    .u16(record.stored ?? NOT_SEALED)
    .text([record.to, ...record.addresses].join(' '))
    .done()
}

export function unpackOut(bytes: Uint8Array): OutRecord | undefined {
  return read(bytes, (from) => {
    const priority = readPriority(from)
    const receipts = unpackReceipts(from.bytes(from.u16()))
    const [order, sentAtMs, expiresAtMs] = [from.u64(), from.u64(), from.u64()]
    const [isMessage, parts, stored] = [from.u8() === 1, from.u16(), from.u16()]
    const [to = '', ...addresses] = from.text(from.remaining).split(' ')
    return {
      to,
      addresses,
      receipts,
      priority,
      order,
      sentAtMs,
      expiresAtMs,
      isMessage,
      parts,
      stored: stored === NOT_SEALED ? undefined : stored,
    }
  })
}

export interface InRecord {
  readonly from: string
  readonly id: Uint8Array
  readonly priority: Priority
  readonly sentAtMs: number
  readonly data: Uint8Array
}

export function packIn(record: InRecord): Uint8Array {
  const from = new Writer().text(record.from).done()
  const to = writePriority(new Writer(128 + record.data.length).u8(VERSION), record.priority)
  return to.u64(record.sentAtMs).bytes(record.id).u16(from.length).bytes(from).bytes(record.data).done()
}

export function unpackIn(bytes: Uint8Array): InRecord | undefined {
  return read(bytes, (from) => {
    const [priority, sentAtMs, id] = [readPriority(from), from.u64(), from.bytes(MESSAGE_ID_BYTES)]
    return { priority, sentAtMs, id, from: from.text(from.u16()), data: from.rest() }
  })
}

/** This client's access keys, the newest first. */
export interface AccessRecord {
  readonly keys: readonly Uint8Array[]
  readonly madeAtMs: number
}

export function packAccess({ keys, madeAtMs }: AccessRecord): Uint8Array {
  const to = new Writer(128).u8(VERSION).u64(madeAtMs).u8(0)
  for (const key of keys) to.bytes(key)
  return to.done()
}

export function unpackAccess(bytes: Uint8Array): AccessRecord | undefined {
  return read(bytes, (from) => {
    const madeAtMs = from.u64()
    from.u8() // Unused. Stored records have this byte.
    const keys: Uint8Array[] = []
    while (from.remaining > 0) keys.push(from.bytes(ACCESS_KEY_BYTES))
    return { keys, madeAtMs }
  })
}

export interface PeerRecord {
  readonly card: Uint8Array | undefined
  readonly given: Uint8Array | undefined
  readonly correspondence: Uint8Array
}

export function packPeer({ card, given, correspondence }: PeerRecord): Uint8Array {
  const to = new Writer(128 + correspondence.length).u8(VERSION)
  for (const key of [card, given]) to.u8(key === undefined ? 0 : 1).bytes(key ?? new Uint8Array())
  return to.bytes(correspondence).done()
}

export function unpackPeer(bytes: Uint8Array): PeerRecord | undefined {
  return read(bytes, (from) => {
    const key = () => (from.u8() === 1 ? from.bytes(ACCESS_KEY_BYTES) : undefined)
    const [card, given] = [key(), key()]
    return { card, given, correspondence: from.rest() }
  })
}

const STATES: readonly ReceiptState[] = ['delivered', 'read', 'failed']

export function packReceipts(receipts: readonly MailReceipt[]): Uint8Array {
  const to = new Writer(1 + receipts.length * (1 + MESSAGE_ID_BYTES)).u8(VERSION)
  for (const { state, id } of receipts) to.u8(STATES.indexOf(state)).bytes(id)
  return to.done()
}

export function unpackReceipts(bytes: Uint8Array): readonly MailReceipt[] {
  const unpacked = read(bytes, (from) => {
    const receipts: MailReceipt[] = []
    while (from.remaining > 0) {
      const state = STATES[from.u8()]
      if (state === undefined) throw new WireError('bad-value')
      receipts.push({ state, id: from.bytes(MESSAGE_ID_BYTES) })
    }
    return receipts
  })
  return unpacked ?? []
}

function read<Value>(bytes: Uint8Array, how: (from: Reader) => Value): Value | undefined {
  try {
    const from = new Reader(bytes)
    return from.u8() === VERSION ? how(from) : undefined
  } catch (error) {
    if (error instanceof WireError) return undefined
    throw error
  }
}
