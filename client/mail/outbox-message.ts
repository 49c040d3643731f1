// A message in the outbox: how it is split into parts, and what its envelopes contain.

import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { contentMax } from '../../protocol/mail/crypto/envelope.ts'
import { MAIL_RECEIPTS_MAX } from '../../protocol/mail/device-limits.ts'
import {
  CARD_BYTES,
  type Content,
  type MailReceipt,
  PART_OVERHEAD_BYTES,
  RECEIPT_BYTES,
  RECEIPTS_OVERHEAD_BYTES,
} from '../../protocol/mail/envelope-content.ts'
import { MAIL_ENVELOPE_BYTES_MAX } from '../../protocol/mail/limits.ts'
import type { Storage } from '../core/index.ts'
import { type Changes, OUT, type OutRecord, outName, packOut, unpackOut, unreadName } from './storage.ts'

/** Fits into an envelope together with receipts and an access key. */
const PART_BYTES_MAX =
  (contentMax('first', MAIL_ENVELOPE_BYTES_MAX) as number) -
  PART_OVERHEAD_BYTES -
  CARD_BYTES -
  RECEIPTS_OVERHEAD_BYTES -
  MAIL_RECEIPTS_MAX * RECEIPT_BYTES

/** Ends the outbox id of a message that a link delivered, and that is mailed for the peer's other devices. */
export const COPY_SUFFIX = '.copy'

/** The record says whether the parts are plain or encrypted. Without parts the message has receipts only. */
export interface OutboxMessage {
  record: OutRecord
  parts: readonly Uint8Array[]
}

export function partsOf(data: Uint8Array): readonly Uint8Array[] {
  const parts: Uint8Array[] = []
  for (let at = 0; at < data.length; at += PART_BYTES_MAX) parts.push(data.slice(at, at + PART_BYTES_MAX))
  return parts
}

/** Returns the content of each envelope. Receipts and the access key (`card`) are in the first. */
export function contentsOf(
  id: string,
  { record, parts }: OutboxMessage,
  receipts: readonly MailReceipt[],
  card: Uint8Array | undefined,
): Content[] {
  const bytes = fromBase64url(id.replace(COPY_SUFFIX, '')) as Uint8Array
  const { sentAtMs } = record
  const [first, ...more] = parts
  if (first === undefined) return [{ receipts, card }]
  if (more.length === 0) return [{ message: { id: bytes, sentAtMs, data: first }, receipts, card }]
  return parts.map((part, index) => {
    const section = { part: { id: bytes, sentAtMs, index, count: parts.length, bytes: part } }
    return index === 0 ? { ...section, receipts, card } : section
  })
}

export function saveMessage(id: string, { record, parts }: OutboxMessage, changes: Changes): void {
  changes.set(OUT + id, packOut(record))
  for (const [i, part] of parts.entries()) changes.set(outName(id, i), part)
}

/** Returns the stored or mailed messages of one priority that the peer may not have read, from any tab or run. The oldest is first. */
export async function unreadMessages(
  storage: Storage,
  { to, priority }: Pick<OutRecord, 'to' | 'priority'>,
): Promise<(OutRecord & { readonly id: string })[]> {
  const folder = unreadName(to)
  const messages = (await storage.list(folder)).flatMap(([name, bytes]) => {
    const record = unpackOut(bytes)
    return record?.priority === priority ? [{ ...record, id: name.slice(folder.length) }] : []
  })
  return messages.sort((one, other) => one.order - other.order)
}

export function bytesOf({ parts }: OutboxMessage): number {
  return parts.reduce((sum, part) => sum + part.length, 0)
}
