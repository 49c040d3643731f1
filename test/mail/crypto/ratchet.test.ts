// Tests the limits of a receiving chain, with a hash that costs nothing: each chain key is the
// previous one plus one.

import { expect, it } from 'vitest'
import type { Hash } from '../../../protocol/core/crypto/suite.ts'
import {
  closeChain,
  type ReceivingStep,
  receivingKey,
} from '../../../protocol/mail/crypto/ratchet.ts'
import type { ReceivingChain } from '../../../protocol/mail/crypto/session.ts'
import {
  MAIL_GAP_MAX,
  MAIL_LATE_ARRIVAL_MS,
  MAIL_SKIPPED_KEYS_MAX,
} from '../../../protocol/mail/limits.ts'

const hash = { expand: async (key: Uint8Array) => Uint8Array.of(key[0]! + 1) } as unknown as Hash
const chain: ReceivingChain = {
  turn: 1,
  headerKeys: undefined,
  chainKey: Uint8Array.of(5),
  nextNumber: 5,
  skipped: [],
}
const closedAt = async (length: number, from = chain) =>
  (await closeChain(hash, from, length, 0)) as ReceivingChain

it('a chain skips at most MAIL_GAP_MAX messages, whether it advances or closes', async () => {
  const last = chain.nextNumber + MAIL_GAP_MAX
  expect(await receivingKey(hash, chain, last, 0)).toMatchObject({
    chain: { nextNumber: last + 1 },
  })
  expect(await receivingKey(hash, chain, last + 1, 0)).toBe('too-far')
  expect((await closedAt(last)).skipped).toHaveLength(MAIL_SKIPPED_KEYS_MAX)
  expect(await closedAt(last + 1)).toBe('too-far')
})

it('a gap that is too long to keep all of its keys leads to the same key as shorter ones', async () => {
  // This hash also depends on the label.
  const expand = async (key: Uint8Array, info: Uint8Array) => Uint8Array.of(key[0]! + info.length)
  const advance = async (from: ReceivingChain, number: number) =>
    (await receivingKey({ ...hash, expand }, from, number, 0)) as ReceivingStep

  const number = chain.nextNumber + MAIL_SKIPPED_KEYS_MAX + 1
  const { messageKey } = await advance((await advance(chain, 500)).chain, number)
  expect((await advance(chain, number)).messageKey).toEqual(messageKey)
})

it('a closed chain has no key for later messages, and cannot be extended', async () => {
  const closed = await closedAt(7)
  expect(closed).toMatchObject({
    chainKey: undefined,
    nextNumber: 7,
    skipped: [{ number: 5 }, { number: 6 }],
  })

  for (const number of [7, 99_999]) {
    expect(await receivingKey(hash, closed, number, 0)).toBe('unopened')
    expect(await closedAt(number, closed)).toBe(closed)
  }
})

it("a skipped message's key can be used once, until it expires", async () => {
  const closed = await closedAt(7)
  const late = { messageKey: Uint8Array.of(7), chain: { skipped: [{ number: 5 }] } }
  expect(await receivingKey(hash, closed, 6, MAIL_LATE_ARRIVAL_MS - 1)).toMatchObject(late)
  expect(await receivingKey(hash, closed, 6, MAIL_LATE_ARRIVAL_MS)).toBe('replayed')
})
