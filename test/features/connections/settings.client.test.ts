// Tests that the link settings of `configure()` take effect on links that are already open, and
// that the delivery guarantees hold at the ends of their ranges.

import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { configure } from '../../../client/features/connections/index.ts'
import type { ReadyRoom, ReadyWaypost } from '../../../client/index.ts'
import { codeOf, openRoom } from '../../support/clients/clients.ts'
import { reportOf } from '../../support/clients/report.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge?.stop())

/**
 * Opens a room in which Bob's listener is stuck until `resume` is called, and fills the window of
 * Ada's link to him. Messages to everyone have a window of their own.
 */
async function withSlowMember({ toEveryone = false } = {}) {
  const { clients, rooms } = await openRoom(edge.url, [{}, {}])
  const [[waypost, { id: bobId }], [ada, bob]] = [
    clients as [ReadyWaypost, ReadyWaypost],
    rooms as [ReadyRoom, ReadyRoom],
  ]
  const gate = Promise.withResolvers<void>()
  onTestFinished(() => gate.resolve())
  const seen = { numbers: [] as unknown[], missed: 0 }
  bob.on('missed', () => void seen.missed++)
  bob.channel('photos').on('message', () => gate.promise)
  bob.channel('numbers').on('message', (number) => void seen.numbers.push(number))
  await ada.channel('photos').send(new Uint8Array(2_200_000), toEveryone ? {} : { to: bobId })

  return { waypost, ada, bob, bobId, numbers: ada.channel('numbers'), seen, resume: gate.resolve }
}

it('refuses messages beyond queueMessagesMax, delivers the accepted ones in order, and still sends replies', async () => {
  const { waypost, ada, bob, bobId, numbers, seen, resume } = await withSlowMember()
  await configure(waypost, { queueMessagesMax: 100 })
  const sends = Array.from({ length: 150 }, (_, i) => codeOf(numbers.send(i, { to: bobId })))
  expect(await sends.at(-1)).toBe('queue-full')
  ada.channel('questions').on('message', () => 'an answer')
  expect(await bob.channel('questions').request('anyone?', { to: waypost.id })).toBe('an answer')

  resume()
  const accepted = (await Promise.all(sends)).flatMap((code, i) => (code === 'none' ? [i] : []))

  // One more message fits, because a link always sends a probe for whether the window has reopened.
  expect([100, 101]).toContain(accepted.length)
  await expect.poll(() => seen.numbers).toEqual(accepted)
})

it("logs a room-wide message for which a member's queue has no space", async () => {
  const { waypost, numbers, seen, resume } = await withSlowMember()
  await configure(waypost, { queueMessagesMax: 100 })
  const sent = Array.from({ length: 150 }, (_, i) => i)
  await Promise.all(sent.map((number) => numbers.send(number)))

  resume()
  await expect.poll(() => seen).toEqual({ numbers: sent, missed: 0 })
})

it('drops a large room-wide message after messageTtlMs, and reports it as missed', async () => {
  const { waypost, numbers, seen, resume } = await withSlowMember({ toEveryone: true })
  await configure(waypost, { messageTtlMs: 1_000 })

  // Neither the edge's log nor the sender keeps a message of this size.
  const large = numbers.send(new Uint8Array(1_400_000), { timeoutMs: 1_000 })
  expect(await codeOf(large)).toBe('timeout')
  await expect.poll(() => reportOf(waypost).links[0]?.waitingMessages).toBe(0)

  resume()
  await numbers.send('later')
  await expect.poll(() => seen.numbers).toEqual(['later'])
  await expect.poll(() => seen.missed).toBeGreaterThan(0)
})

it.each([
  { priorityRatio: 1, min: 9, max: 11 },
  { priorityRatio: 4, min: 1, max: 2 },
])(
  'gives low-priority messages their share of a burst with priorityRatio $priorityRatio',
  async (row) => {
    // The slow listener holds up only its own priority, which is `normal`.
    const { waypost, bobId, numbers, seen } = await withSlowMember()
    await configure(waypost, { priorityRatio: row.priorityRatio })
    const sends: Promise<unknown>[] = []

    for (const priority of ['high', 'low'] as const) {
      for (let i = 0; i < 30; i++) {
        sends.push(numbers.send(priority, { to: bobId, priority }))
      }
    }

    await Promise.all(sends)
    await expect.poll(() => seen.numbers.length).toBe(60)
    const lows = seen.numbers.slice(0, 20).filter((each) => each === 'low').length
    expect(lows).toBeGreaterThanOrEqual(row.min)
    expect(lows).toBeLessThanOrEqual(row.max)
  },
)
