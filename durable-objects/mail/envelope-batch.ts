// Envelopes that share a row, because the platform charges for each written row. A batch has the
// packed metadata of all envelopes, and then their contents.

import { concat } from '../../protocol/core/crypto/suite.ts'
import { PRIORITIES, type Priority } from '../../protocol/core/priority-queue.ts'
import { Reader, Writer } from '../../protocol/core/wire/bytes.ts'
import { readU48, u48 } from '../../protocol/mail/crypto/layout.ts'
import { ENVELOPE_ID_BYTES } from '../../protocol/mail/frames.ts'
import { MAILBOX_BATCH_BYTES_MAX, MAILBOX_BATCH_ENVELOPES_MAX } from '../../protocol/mail/mailbox/limits.ts'
import type { EnvelopeHead, StoredEnvelope } from '../../protocol/mail/mailbox/types.ts'

/** `source 2 ‖ seq 6 ‖ id 16 ‖ priority 1 ‖ stranger 1 ‖ bytes 4 ‖ hour 4 ‖ end 8`. */
export const HEAD_BYTES = 2 + 6 + ENVELOPE_ID_BYTES + 1 + 1 + 4 + 4 + 8

export interface EnvelopeBatch {
  readonly heads: readonly EnvelopeHead[]
  readonly envelopes: Uint8Array
}

export const EMPTY_BATCH: EnvelopeBatch = { heads: [], envelopes: new Uint8Array() }

export function batchOfEnvelopes(all: readonly StoredEnvelope[]): EnvelopeBatch {
  const [only] = all
  if (only !== undefined && all.length === 1) return { heads: all, envelopes: only.envelope }
  return { heads: all, envelopes: concat(all.map(({ envelope }) => envelope)) }
}

/** Returns as few batches as possible, in order. */
export function splitIntoBatches(all: readonly StoredEnvelope[]): readonly EnvelopeBatch[] {
  const batches: StoredEnvelope[][] = []
  let room = 0
  for (const stored of all) {
    const last = batches.at(-1)
    if (last !== undefined && stored.bytes <= room && last.length < MAILBOX_BATCH_ENVELOPES_MAX)
      last.push(stored)
    else {
      batches.push([stored])
      room = MAILBOX_BATCH_BYTES_MAX
    }
    room -= stored.bytes
  }
  return batches.map(batchOfEnvelopes)
}

/** Returns a view. Copy it to keep it. */
export function envelopeIn({ heads, envelopes }: EnvelopeBatch, seq: number): Uint8Array | undefined {
  let at = 0
  for (const head of heads) {
    if (head.seq === seq) return envelopes.subarray(at, at + head.bytes)
    at += head.bytes
  }
  return undefined
}

export function without(batch: EnvelopeBatch, seqs: ReadonlySet<number>): EnvelopeBatch {
  const heads: EnvelopeHead[] = []
  const kept: Uint8Array[] = []
  let at = 0
  for (const head of batch.heads) {
    const end = at + head.bytes
    if (!seqs.has(head.seq)) {
      heads.push(head)
      kept.push(batch.envelopes.subarray(at, end))
    }
    at = end
  }
  return { heads, envelopes: concat(kept) }
}

export function packHeads(heads: readonly EnvelopeHead[]): Uint8Array {
  const to = new Writer(heads.length * HEAD_BYTES)
  for (const { source = 0, seq, id, priority, sender, bytes, hour, expiresAtMs } of heads) {
    to.u16(source).bytes(u48(seq)).bytes(id).u8(PRIORITIES.indexOf(priority))
    to.u8(sender === 'stranger' ? 1 : 0)
      .u32(bytes)
      .u32(hour)
      .u64(expiresAtMs)
  }
  return to.done()
}

/** The ids are views of the input. */
export function unpackHeads(packed: Uint8Array): readonly EnvelopeHead[] {
  const from = new Reader(packed)
  const heads: EnvelopeHead[] = []
  while (from.remaining > 0) {
    heads.push({
      source: from.u16() || undefined,
      seq: readU48(from),
      id: from.bytes(ENVELOPE_ID_BYTES),
      priority: PRIORITIES[from.u8()] as Priority,
      sender: from.u8() === 1 ? 'stranger' : 'contact',
      bytes: from.u32(),
      hour: from.u32(),
      expiresAtMs: from.u64(),
    })
  }
  return heads
}
