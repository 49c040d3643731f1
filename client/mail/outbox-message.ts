// A message in the outbox: how it is split into parts, and what its envelopes contain.

import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { contentMax } from '../../protocol/mail/crypto/envelope.ts'
import {
  ACCESS_KEY_SECTION_BYTES,
  type Content,
  PART_OVERHEAD_BYTES,
  PROOF_SECTION_BYTES,
  RECEIPT_BYTES,
  RECEIPTS_OVERHEAD_BYTES,
} from '../../protocol/mail/envelope-content.ts'
import { MAIL_ENVELOPE_BYTES_MAX, MAIL_RECEIPTS_MAX } from '../../protocol/mail/limits.ts'
import type { Storage } from '../core/index.ts'
import {
  type Changes,
  OUT,
  type OutRecord,
  outName,
  packOut,
  unpackOut,
  unreadName,
} from './storage.ts'

/**
 * Maximum size of a part, chosen so that it fits in an envelope together with receipts, an access
 * key and a proof.
 */
const PART_BYTES_MAX =
  (contentMax('first', MAIL_ENVELOPE_BYTES_MAX) as number) -
  PART_OVERHEAD_BYTES -
  ACCESS_KEY_SECTION_BYTES -
  PROOF_SECTION_BYTES -
  RECEIPTS_OVERHEAD_BYTES -
  MAIL_RECEIPTS_MAX * RECEIPT_BYTES

/**
 * Appended to the outbox id of a message that a link has delivered, and that is being mailed for
 * the peer's other devices.
 */
export const COPY_SUFFIX = '.copy'

/**
 * `parts` holds plaintext until `record.stored` is set, and envelopes after that. A message without
 * parts carries only receipts.
 */
export interface OutboxMessage {
  record: OutRecord
  parts: readonly Uint8Array[]
}

export function partsOf(data: Uint8Array): readonly Uint8Array[] {
  const parts: Uint8Array[] = []
  for (let at = 0; at < data.length; at += PART_BYTES_MAX)
    parts.push(data.slice(at, at + PART_BYTES_MAX))
  return parts
}

/**
 * Returns the content of each envelope. The first one also carries the `extras`, such as receipts.
 */
export function contentsOf(
  id: string,
  { record, parts }: OutboxMessage,
  extras: Content,
): Content[] {
  const bytes = fromBase64url(id.replace(COPY_SUFFIX, '')) as Uint8Array
  const { sentAtMs } = record
  const [first, ...more] = parts
  if (first === undefined) return [extras]
  if (more.length === 0) return [{ message: { id: bytes, sentAtMs, data: first }, ...extras }]
  return parts.map((part, index) => {
    const section = { part: { id: bytes, sentAtMs, index, count: parts.length, bytes: part } }
    return index === 0 ? { ...section, ...extras } : section
  })
}

/**
 * Returns the mailbox that one of a message's envelopes is for, or '' if that mailbox has refused
 * the message.
 */
export function mailboxOf({ record, parts }: OutboxMessage, index: number): string {
  return record.addresses[Math.floor((index * record.addresses.length) / parts.length)] ?? record.to
}

export function saveMessage(id: string, { record, parts }: OutboxMessage, changes: Changes): void {
  changes.set(OUT + id, packOut(record))
  for (const [i, part] of parts.entries()) changes.set(outName(id, i), part)
}

/**
 * Lists the messages of one priority that the peer may not have read, oldest first. The list
 * includes messages that other tabs or earlier runs stored or mailed.
 */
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

/**
 * Describes the stored messages that have not reached their recipients, if there are any. Receipts
 * and extra copies do not count.
 */
export async function describeUnsentMail(storage: Storage): Promise<string | undefined> {
  const recipients = (await storage.list(OUT)).flatMap(([name, bytes]) => {
    const record =
      name.includes('/', OUT.length) || name.endsWith(COPY_SUFFIX) ? undefined : unpackOut(bytes)
    return record?.isMessage ? [record.to] : []
  })
  const { length } = recipients
  if (length === 0) return undefined
  return `${length} message${length > 1 ? 's' : ''} to ${[...new Set(recipients)].join(', ')}`
}
