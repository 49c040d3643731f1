// Tests channel messages against the limits of a link and the internals of a client. The tests of
// the public API are in test/contract/rooms.

import { setTimeout } from 'node:timers/promises'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import type { Channel, ReadyRoom, ReadyWaypost } from '../../../client/index.ts'
import { getClient } from '../../../client/runtime/client.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { LINK_QUEUE_MESSAGES_MAX, LINK_WINDOW_BYTES } from '../../../protocol/core/link/limits.ts'
import { codeOf, openRoom } from '../../support/clients/clients.ts'
import { peeringOf } from '../../support/clients/peering.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge.stop())

const STRANGER = peerIdText(new Uint8Array(32).fill(9))

async function pair() {
  const { clients, rooms, name } = await openRoom(edge.url, [{}, {}])
  const [ada, bob] = rooms as [ReadyRoom, ReadyRoom]
  return { ada, bob, name, clients: clients as [ReadyWaypost, ReadyWaypost] }
}

describe('a message', () => {
  it('is refused when the send queue is full, and all queued sends settle when the client closes', {
    // Filling the real queue takes seconds of CPU time, which a busy machine stretches many times
    // over.
    timeout: 180_000,
  }, async () => {
    const { ada, clients } = await pair()
    const chat = ada.channel('chat')

    // The first message fills the flow-control window, and nothing is acknowledged during this
    // turn, so the others wait in the queue.
    const codes = Array.from({ length: LINK_QUEUE_MESSAGES_MAX + 1 }, (_, i) =>
      codeOf(
        chat.send(i === 0 ? new Uint8Array(2 * LINK_WINDOW_BYTES) : i, { timeoutMs: 600_000 }),
      ),
    )

    expect(await codes.at(-1)).toBe('queue-full')
    await clients[0].close()
    expect(new Set(await Promise.all(codes))).toContain('queue-full')
  })

  it('waits in the sender’s queue while the listener is slow, then arrives', async () => {
    const { ada, bob, clients } = await pair()
    let finish = () => {}
    const gate = new Promise<void>((resolve) => {
      finish = resolve
    })
    let heard = 0
    bob.channel('photos').on('message', () => {
      heard++
      return gate
    })
    const sending = Array.from({ length: 60 }, () =>
      ada.channel('photos').send(new Uint8Array(100_000)),
    )
    await Promise.race(sending)
    const fitting = Math.ceil(LINK_WINDOW_BYTES / 100_000)
    await expect.poll(() => clients[0].status().unsent).toBeGreaterThanOrEqual(60 - fitting - 1)
    expect(heard).toBeLessThanOrEqual(fitting)
    finish()
    await Promise.all(sending)
    expect(heard).toBe(60)
  })
})

describe('the signal of a request’s listener', () => {
  /**
   * Resolves to the signal of the first request. The listener rejects when it is aborted, which
   * must not be an uncaught error.
   */
  const signalOn = (channel: Pick<Channel, 'on'>) =>
    new Promise<AbortSignal>((resolve) =>
      channel.on('message', (_, { signal }) => {
        resolve(signal)
        return setTimeout(600_000, undefined, { signal })
      }),
    )

  it('is aborted on both sides when a client closes', async () => {
    const { clients } = await pair()
    const asking = clients.map((side, i) =>
      codeOf(side.channel('quiz').request(1, { to: clients[1 - i]!.id })),
    )
    const signals = await Promise.all(clients.map((side) => signalOn(side.channel('quiz'))))
    await clients[0]!.close()
    const { links } = peeringOf(clients[1])

    // Skips the grace period.
    links.end(getClient(clients[1]).findRecipient(clients[0].id, 'send')!)

    expect(await Promise.all(asking)).toEqual(['closed', 'peer-unreachable'])
    expect(signals.map(({ reason }) => reason?.code)).toEqual(['closed', 'peer-unreachable'])
  })

  it.for(['in order', 'overtaken', 'forged'])(
    'keeps a cancelled request from being delivered, unless another peer cancelled it (%s)',
    async (how) => {
      const { ada, bob, name, clients } = await pair()
      const { channels } = peeringOf(clients[1]).findRoom(name)!
      const receive = vi.spyOn(channels, 'receive').mockImplementation(() => {})
      const [abort, to] = [new AbortController(), ada.peers[0]!]
      void codeOf(ada.channel('quiz').request('old', { to, signal: abort.signal }))
      await expect.poll(() => receive.mock.calls.length).toBe(1)
      abort.abort()
      await expect.poll(() => receive.mock.calls.length).toBe(2)
      const messages = receive.mock.calls.flat()
      receive.mockRestore()

      if (how === 'overtaken') {
        messages.reverse()
      }

      if (how === 'forged') {
        messages[1] = {
          ...messages[1]!,
          endpoint: { id: STRANGER, connectionId: clients[0].connectionId },
        }
      }

      for (const message of messages) {
        channels.receive(message)
      }

      const heard: unknown[] = []
      bob.channel('quiz').on('message', (text) => heard.push(text))
      await ada.channel('quiz').request('new', { to })
      expect(heard).toEqual(how === 'forged' ? ['old', 'new'] : ['new'])
    },
  )
})
