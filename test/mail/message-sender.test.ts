// Tests the sender's bookkeeping while a link takes over a backlog, at moments that real clients
// hit too rarely to rely on.

import { expect, it, onTestFinished, vi } from 'vitest'
import type { Storage } from '../../client/core/index.ts'
import type { DeviceDirectory } from '../../client/mail/devices.ts'
import { MessageSender } from '../../client/mail/message-sender.ts'
import type { MailTabs, TabMessage } from '../../client/mail/tabs.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'

const to = 'bob' as PeerId
const idOf = (n: number) => toBase64url(Uint8Array.of(n))
const messageOf = (n: number, ttlMs?: number) =>
  ({ to, id: Uint8Array.of(n), data: Uint8Array.of(n), priority: 'normal', ttlMs }) as const

/**
 * Returns a sender without an outbox, and records what it posts to other tabs and sends over the
 * link.
 */
function openSender() {
  vi.useFakeTimers()
  const posted: TabMessage[] = []
  const linked: { n: number; timeoutMs: number }[] = []
  const sender = new MessageSender(
    { post: (message: TabMessage) => void posted.push(message) } as MailTabs,
    { list: async () => [] } as unknown as Storage,
    {
      hasSeveral: async () => false,
      isKnownToHaveSeveral: () => false,
    } as unknown as DeviceDirectory,
  )
  onTestFinished(() => {
    sender.close()
    vi.useRealTimers()
  })
  const send = (n: number, isConnected: boolean, ttlMs?: number) => {
    const link = {
      endpoint: () => 'tab',
      send: async (timeoutMs: number) => {
        linked.push({ n, timeoutMs })
        return 'relay' as const
      },
    }
    sender.send({ ...messageOf(n, ttlMs), isConnected, link, signal: undefined }).catch(() => {})
  }
  return { sender, send, posted, linked }
}

it.for([
  { ttlMs: 1_000, expected: [] },
  { ttlMs: 3_000, expected: [2, 3] },
])(
  'two seconds after it was mailed with a ttl of $ttlMs ms, a link carries $expected',
  async (row) => {
    const { sender, send, linked } = openSender()
    send(1, false)
    send(2, false, row.ttlMs)
    for (const n of [1, 2]) sender.mailed(idOf(n))
    send(3, true)
    await vi.advanceTimersByTimeAsync(2_000)
    sender.onReceipt({ to, id: idOf(1), state: 'read' })
    expect(linked.map(({ n }) => n)).toEqual(row.expected)
    if (row.expected.length > 0) expect(linked[0]?.timeoutMs).toBe(1_000)
  },
)

it('lets the link take over although several batches were mailed before the first receipt arrived', async () => {
  const { sender, send, linked } = openSender()
  const numbers = Array.from({ length: 200 }, (_, i) => i)
  for (const n of numbers) send(n, false)
  for (const n of numbers) sender.mailed(idOf(n))
  send(200, true)
  await vi.advanceTimersByTimeAsync(100)
  sender.onReceipt({ to, id: idOf(0), state: 'read' })
  expect(linked.map(({ n }) => n)).toEqual([...numbers.slice(1), 200])
})

it('does not resend mail over the link if it expired while the device was asleep', async () => {
  const { sender, send, linked } = openSender()
  send(1, false)
  send(2, false, 60_000)
  for (const n of [1, 2]) sender.mailed(idOf(n))
  send(3, true)
  await vi.advanceTimersByTimeAsync(100)
  vi.setSystemTime(Date.now() + 120_000)
  sender.onReceipt({ to, id: idOf(1), state: 'read' })
  expect(linked).toEqual([])
})

it('does not send a message that expired while it waited for the link', async () => {
  const { sender, send, linked } = openSender()
  send(1, false)
  sender.mailed(idOf(1))
  send(2, true, 1_000)
  send(3, true)
  await vi.advanceTimersByTimeAsync(2_000)
  sender.onReceipt({ to, id: idOf(1), state: 'read' })
  expect(linked.map(({ n }) => n)).toEqual([3])
})

it("the leader forgets another tab's message when that tab cancels it", () => {
  const { sender, posted } = openSender()
  sender.sendForTab(messageOf(1))
  sender.cancelForTab(idOf(1))
  sender.denied(
    new WaypostError('not-allowed', 'this fails every message that the sender still has'),
  )
  expect(posted).toEqual([])
})
