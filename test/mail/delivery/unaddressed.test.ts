// Tests how often the outbox looks up users, and how much it holds, while the directory is down.

import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import type { LeaderContext } from '../../../client/mail/context.ts'
import type { MailOutbox } from '../../../client/mail/sending/outbox.ts'
import type { Receipts } from '../../../client/mail/sending/receipts.ts'
import { Unaddressed } from '../../../client/mail/sending/unaddressed.ts'
import { UNADDRESSED } from '../../../client/mail/storage.ts'
import type { OutgoingMail, UnaddressedMail } from '../../../client/mail/tabs/messages.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { OUTBOX_BYTES_MAX } from '../../../protocol/mail/outbox/types.ts'

beforeEach(() => {
  vi.useFakeTimers()
  vi.spyOn(UNADDRESSED, 'write').mockImplementation(() => {})
  vi.spyOn(UNADDRESSED, 'delete').mockImplementation(() => {})
})

afterEach(() => {
  vi.useRealTimers()
  vi.restoreAllMocks()
})

function openDuringOutage() {
  const find = vi.fn(async (_userId: string) => {
    throw new WaypostError('edge-unreachable', 'the directory is down')
  })
  const clock = { dateMs: Date.now, latestDateMs: Date.now }
  const host = { edge: { clock }, signal: new AbortController().signal }
  const context = { host, state: {}, userLookups: { find } } as unknown as LeaderContext
  const outbox = { add: vi.fn(), has: () => false }
  const receipts = { add: vi.fn() }

  const unaddressed = new Unaddressed(
    context,
    [],
    outbox as unknown as MailOutbox,
    receipts as unknown as Receipts,
  )

  onTestFinished(() => unaddressed.close())

  async function send(id: string, userId: string, bytes = 1): Promise<void> {
    const message = { id, userId, data: new Uint8Array(bytes), ttlMs: 3_600_000 }
    unaddressed.add(message as UnaddressedMail)
    await vi.advanceTimersByTimeAsync(0)
  }

  return { unaddressed, find, outbox, receipts, send }
}

it('a new message looks up only its own user', async () => {
  const { find, send } = openDuringOutage()
  for (let index = 0; index < 50; index++) {
    await send(`message ${index}`, `user ${index}`)
  }

  expect(find).toHaveBeenCalledTimes(50)
})

it('the backoff starts again only once nothing waits', async () => {
  const { unaddressed, find, send } = openDuringOutage()
  await send('first', 'ada')
  await vi.advanceTimersByTimeAsync(31_500)

  await send('second', 'bob')
  find.mockClear()
  await vi.advanceTimersByTimeAsync(10_000)
  expect(find).not.toHaveBeenCalled()

  unaddressed.delete('first')
  unaddressed.delete('second')
  await send('third', 'cy')
  await vi.advanceTimersByTimeAsync(1_500)
  expect(find.mock.calls).toEqual([['cy'], ['cy']])
})

it("a tab's key for a later message does not decide where earlier ones go", async () => {
  const { unaddressed, outbox, send } = openDuringOutage()
  await send('first', 'bob')

  const second = { id: 'second', userId: 'bob', to: 'a guess', data: new Uint8Array(1), ttlMs: 9 }
  expect(unaddressed.queueBehindEarlier(second as unknown as OutgoingMail)).toBe(true)
  expect(unaddressed.ids).toEqual(['first', 'second'])
  expect(outbox.add).not.toHaveBeenCalled()
})

it('leaves the messages to the next leader once it has closed', async () => {
  const { unaddressed, find, outbox, send } = openDuringOutage()
  const user = Promise.withResolvers<never>()
  find.mockReturnValueOnce(user.promise)
  await send('first', 'ada')

  unaddressed.close()
  user.resolve({ id: 'the key of Ada', previousIds: [] } as never)
  await vi.advanceTimersByTimeAsync(60_000)

  expect(outbox.add).not.toHaveBeenCalled()
  expect(find).toHaveBeenCalledOnce()
})

it('a withdrawn message makes room for another', async () => {
  const { unaddressed, receipts, send } = openDuringOutage()
  await send('large', 'ada', OUTBOX_BYTES_MAX)
  await send('refused', 'ada')
  unaddressed.delete('large')
  await send('accepted', 'ada')

  expect(unaddressed.ids).toEqual(['accepted'])
  expect(receipts.add).toHaveBeenCalledExactlyOnceWith(expect.objectContaining({ state: 'failed' }))
})
