// Tests peers whose network fails. A peer that does not reconnect is removed from its rooms, while
// all other peers stay.

import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { ReadyRoom, ReadyWaypost } from '../../../client/index.ts'
import { RECONNECT_GRACE_MS } from '../../../protocol/core/base/timeouts.ts'
import { newRoom, openClient } from '../../support/clients/clients.ts'
import { FlakyProxy } from '../../support/network/flaky-proxy.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

interface Member {
  readonly waypost: ReadyWaypost
  readonly room: ReadyRoom
  /** Ids of the peers that have left the room. */
  readonly left: string[]
}

async function join(url: string, name: string): Promise<Member> {
  const waypost = await openClient(url)
  const room = await waypost.room(name, { presence: { name: 'Ada' } }).ready
  const left: string[] = []
  room.on('leave', ({ id }) => left.push(id))

  return { waypost, room, left }
}

const idsIn = ({ room }: Member) => room.peers.map(({ id }) => id)

let edges: [LocalEdge, LocalEdge]

beforeAll(async () => {
  edges = await Promise.all([
    LocalEdge.start(),
    LocalEdge.start({ vars: { PRESENCE_TIMEOUT_MS: 3_000 } }),
  ])
})
afterAll(() => Promise.all((edges ?? []).map((edge) => edge.stop())))

describe('a peer whose network goes silent', () => {
  /** Returns how long it takes for three other members to show the peer as reconnecting. */
  async function measure(edge: LocalEdge, { comesBack = false } = {}): Promise<number> {
    const proxy = await FlakyProxy.before(edge.port)
    const name = newRoom()
    const others: Member[] = []

    for (let i = 0; i < 3; i++) {
      others.push(await join(edge.url, name))
    }

    const { waypost } = await join(proxy.url, name)
    for (const other of others) {
      await expect.poll(() => other.room.peers.length).toBe(3)
    }

    proxy.goSilent()
    const beganAtMs = performance.now()
    const stateFor = ({ room }: Member) => room.peers.find(({ id }) => id === waypost.id)?.state

    for (const other of others) {
      await expect.poll(() => stateFor(other), { timeout: 60_000 }).toBe('reconnecting')
    }

    const tookMs = performance.now() - beganAtMs
    for (const { left } of others) {
      await expect.poll(() => left, { timeout: RECONNECT_GRACE_MS + 5_000 }).toEqual([waypost.id])
    }

    if (comesBack) {
      proxy.speak()
      for (const { room } of others) {
        const presence = () => room.peers.find(({ id }) => id === waypost.id)?.presence
        await expect
          .poll(presence, { timeout: RECONNECT_GRACE_MS + 5_000 })
          .toEqual({ name: 'Ada' })
      }
    }

    await waypost.close()
    await proxy.close()
    return tookMs
  }

  it('is shown as reconnecting within 45 s, or sooner with a lower PRESENCE_TIMEOUT_MS, is later removed, and has its presence again when it returns', async () => {
    const [byDefault, configured] = await Promise.all([
      measure(edges[0]),
      measure(edges[1], { comesBack: true }),
    ])
    console.log(
      `presence: noticed after ${Math.round(byDefault)} ms, or ${Math.round(configured)} ms with 3,000 ms`,
    )
    expect(byDefault).toBeLessThan(45_000)
    expect(configured).toBeLessThan(3_000 + 12_000)
  })
})

describe('a client whose network fails', () => {
  it('reconnects as the same peer, both after its connection is cut and after its network goes silent', async () => {
    const proxy = await FlakyProxy.before(edges[0].port)
    const name = newRoom()
    const alice = await join(edges[0].url, name)
    const bob = await join(proxy.url, name)
    await expect.poll(() => idsIn(alice)).toEqual([bob.waypost.id])
    const heard: unknown[] = []
    alice.room.channel('chat').on('message', (text) => heard.push(text))
    const chat = bob.room.channel('chat')
    await chat.send('before')
    proxy.cut()
    await chat.send('after the cut')
    proxy.goSilent()
    const sending = chat.send('after the silence')
    await expect.poll(() => bob.room.state, { timeout: 20_000 }).toBe('offline')
    proxy.speak()
    await sending
    await expect.poll(() => heard).toEqual(['before', 'after the cut', 'after the silence'])
    await expect.poll(() => idsIn(alice)).toEqual([bob.waypost.id])
    await bob.waypost.close()
    await proxy.close()
  })
})
