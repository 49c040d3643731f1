// Tests how a tab recognises the messages that the leader offers again.

import { expect, it, vi } from 'vitest'
import type { TabContext } from '../../../client/mail/context.ts'
import { Deliveries } from '../../../client/mail/receiving/deliveries.ts'
import { ReceiptEvents } from '../../../client/mail/sending/receipts.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'

it('queues a message once, however many others pass while it waits for a listener', () => {
  const deliver = vi.fn()
  const context = { host: { self: { id: 'bob' } }, channels: { deliver } }
  const deliveries = new Deliveries(context as unknown as TabContext)
  const offer = (id: string) =>
    deliveries.deliver({
      from: 'ada' as PeerId,
      userId: undefined,
      id,
      data: new Uint8Array(),
      via: 'mailbox',
      isStored: true,
    })

  offer('waiting')

  for (let other = 0; other < 5_000; other++) {
    offer(String(other))
  }

  deliver.mockClear()
  offer('waiting')

  expect(deliver).not.toHaveBeenCalled()
})

it("waits for the inbox's oldest message even after another tab has shown it a message", () => {
  const deliver = vi.fn()
  const context = { host: { self: { id: 'bob' } }, channels: { deliver } }
  const deliveries = new Deliveries(context as unknown as TabContext)
  const fromAda = { from: 'ada' as PeerId, userId: undefined, data: new Uint8Array() }

  deliveries.deliver({ ...fromAda, id: 'shown', via: 'relay', isStored: false })
  deliver.mockClear()
  deliveries.deliver({
    ...fromAda,
    id: 'early',
    via: 'mailbox',
    isStored: true,
    followsUnfinished: true,
  })

  expect(deliver).not.toHaveBeenCalled()
})

it('counts and refuses a malformed copy of a message that we have sent', async () => {
  const [dropped, toLeader] = [vi.fn(), vi.fn()]
  const context = { host: { self: { id: 'ada' }, report: { dropped } }, toLeader }

  new Deliveries(context as unknown as TabContext).deliver({
    from: 'ada' as PeerId,
    userId: undefined,
    id: 'copy',
    data: new Uint8Array(),
    via: 'mailbox',
    isStored: true,
  })

  expect(dropped).toHaveBeenCalledExactlyOnceWith('malformed')
  await expect.poll(() => toLeader.mock.lastCall).toMatchObject([{ id: 'copy', status: 'refused' }])
})

it('does not report a stored `delivered` receipt after `handled`', async () => {
  const emitReceipt = vi.fn()
  const context = {
    host: { self: { id: 'ada' }, signal: new AbortController().signal },
    channels: { emitReceipt, channelsWithListener: () => ['chat'] },
  }
  const receiptEvents = new ReceiptEvents(context as unknown as TabContext)
  const receipt = { id: 'first', to: 'bob' as PeerId, userId: 'bob', channel: 'chat' }

  receiptEvents.enqueue({ ...receipt, state: 'handled' })
  receiptEvents.enqueue({ ...receipt, state: 'delivered' })
  receiptEvents.enqueue({ ...receipt, id: 'second', state: 'delivered' })

  const reported = () => emitReceipt.mock.calls.map(([{ id, state }]) => `${id} ${state}`)
  await expect.poll(reported).toContain('second delivered')
  expect(reported()).toEqual(['first handled', 'second delivered'])
})
