// Tests the PeerJS server with raw sockets: ids, queued signals, hibernation, access control and
// hostile frames.

import { abortAllDurableObjects, evictDurableObject } from 'cloudflare:test'
import { env } from 'cloudflare:workers'
import { expect, it } from 'vitest'
import { createToken } from '../../../../client/features/server/index.ts'
import type { CompatObject } from '../../../../durable-objects/core/compat/compat-object.ts'
import { FLOOD, SIGNALING_LIMITS } from '../../../../protocol/core/edge/compat/limits.ts'
import {
  PEERJS_OFFER_TIMEOUT_MS,
  PEERJS_RESERVED_MS,
  peerjsShardIndex,
} from '../../../../protocol/features/compat/peerjs/signals.ts'
import { deployedWith } from '../../../rooms/signaling-room/rooms.edge.ts'
import { TOKEN_SECRET } from '../../../support/clients/tokens.ts'
import { later, testCompatRules } from '../../../support/edge/compat-rules.ts'
import { jsonClient } from '../../../support/edge/json-client.ts'
import { fetchEdge } from '../../../support/edge/request.ts'
import { freezeClock } from '../../../support/time/frozen-clock.ts'

const { frameLengthMax, silenceMs } = SIGNALING_LIMITS
const { COMPAT_OBJECTS } = env as unknown as {
  COMPAT_OBJECTS: DurableObjectNamespace<CompatObject>
}
const shardOf = (id: string) => COMPAT_OBJECTS.getByName(`default/peerjs/${peerjsShardIndex(id)}`)
const offer = (dst: string) => ({ type: 'OFFER', dst, payload: { connectionId: 'c' } })
const open = (id: string, token = 'secret', key = 'peerjs') =>
  jsonClient(`/compat/peerjs/peerjs?key=${key}&id=${id}&token=${token}`)

async function peer(id: string, token?: string) {
  const client = await open(id, token)
  expect(await client.next()).toEqual({ type: 'OPEN' })
  return client
}

const isTaken = async (id: string) =>
  ((await (await open(id, 'thief')).next()) as { type: string }).type === 'ID-TAKEN'

it('only a client with the same token can take over an id that is in use, even after hibernation', async () => {
  const first = await peer('owner')
  await evictDurableObject(shardOf('owner'))
  first.send({ type: 'HEARTBEAT' })
  expect(await first.next()).toEqual({ type: 'HEARTBEAT' })
  expect(await (await open('owner', 'other')).next()).toMatchObject({ type: 'ID-TAKEN' })
  await peer('owner')
  expect(await first.closeReason).toBe('superseded')
})

it('a silent peer loses its id', async () => {
  const silent = await peer('silent')
  await later(silenceMs + 1_000, () => peer('silent', 'other'))
  expect(await silent.closeReason).toBe('vanished')
})

it('an offer is delivered to a peer that connects late, and expires if the peer never connects', async () => {
  freezeClock()
  const caller = await peer('caller')
  caller.send(offer('late'))
  await expect.poll(async () => await shardOf('late').run('countQueued', [])).toBe(1)
  expect(await (await peer('late')).next()).toEqual({ ...offer('late'), src: 'caller' })
  caller.send(offer('absent'))

  // The caller also sends an offer to itself. Its arrival shows that the caller's shard has handled
  // the first offer.
  await expect.poll(async () => await shardOf('absent').run('countQueued', [])).toBe(1)
  caller.send(offer('caller'))
  await caller.next()
  await later(PEERJS_OFFER_TIMEOUT_MS + 1_000, async () => {
    caller.send({ type: 'HEARTBEAT' })
    expect(await caller.next()).toEqual({ type: 'EXPIRE', src: 'absent', dst: 'caller' })
  })
  caller.send({ type: 'HEARTBEAT' })
  expect(await caller.next()).toEqual({ type: 'HEARTBEAT' })
})

it('hostile frames reach no peer, and a flood closes only the socket that sent it', async () => {
  const [alice, bob, mallory, large] = await Promise.all([
    peer('a'),
    peer('b'),
    peer('m'),
    peer('l'),
  ])

  for (const wrong of [
    { type: 'EXPIRE' },
    { type: 'ERROR' },
    { payload: null },
    { dst: ['b'] },
    { payload: { connectionId: 'c'.repeat(200) } },
  ]) {
    mallory.send({ ...offer('b'), ...wrong })
  }

  const growing = `[${Array(4_000).fill('1e20')}]`
  mallory.socket.send(`{"type":"LEAVE","dst":"b","payload":${growing}}`)
  mallory.send({ ...offer('b'), src: 'a', extra: 1 })
  expect(await bob.next()).toEqual({ ...offer('b'), src: 'm' })
  await evictDurableObject(shardOf('b'))

  // The clock is frozen, so that the rate limit buckets do not refill.
  await later(0, async () => {
    const frame = 'x'.repeat(FLOOD.frameLengthMax)
    for (let i = 0; i < 30; i++) {
      mallory.socket.send(frame)
    }

    large.socket.send(`${frame}x`)
    expect([await mallory.closeReason, await large.closeReason]).toEqual(['flooding', 'too-large'])
  })

  expect(await isTaken('m')).toBe(true)
  alice.send(offer('b'))
  expect(await bob.next()).toEqual({ ...offer('b'), src: 'a' })
})

it('signals above the rate limit are dropped, but their sender keeps its socket', async () => {
  const victim = await peer('victim')
  const padded = (length: number) => ({ ...offer('victim'), padding: 'x'.repeat(length) })
  victim.send(padded(frameLengthMax))

  for (let i = 0; i < 60; i++) {
    victim.send(padded(60_000))
  }

  await expect
    .poll(() => {
      victim.send({ type: 'LEAVE', dst: 'victim' })
      return victim.unread.at(-1)
    })
    .toMatchObject({ type: 'LEAVE' })

  expect(
    victim.unread.filter((each) => (each as { type: string }).type === 'OFFER').length,
  ).toBeLessThan(60)
})

it('a client whose token has expired loses its id when another user requests that id', () =>
  deployedWith({ TOKEN_SECRET }, async () => {
    const expiresAt = new Date(Date.now() + 10_000)
    const expired = await peer(
      'lease',
      await createToken(TOKEN_SECRET, { userId: 'old', expiresAt }),
    )
    const token = await createToken(TOKEN_SECRET, { userId: 'new' })
    await later(11_000, () => open('lease', token))
    expect(await expired.closeReason).toBe('lease-ended')
    await later(12_000 + PEERJS_RESERVED_MS, () => peer('lease', token))
  }))

it('on a closed edge, a token allows only the ids that it lists, and a user can reclaim their id with a new token', () =>
  deployedWith({ TOKEN_SECRET }, async () => {
    const token = () => createToken(TOKEN_SECRET, { userId: 'ann', rooms: ['compat/peerjs/ann'] })
    const first = await peer('ann', await token())
    await peer('ann', await token())
    expect(await first.closeReason).toBe('superseded')
    expect(await (await open('bea', await token())).next()).toEqual({
      type: 'ERROR',
      payload: {
        msg: expect.stringContaining("not-allowed: the user may not join 'compat/peerjs/bea'"),
      },
    })
  }))

it('responds at its base path, as PeerServer does', async () => {
  expect((await fetchEdge('/compat/peerjs')).status).toBe(200)
})

it('each PeerJS key has a separate namespace of ids', async () => {
  await peer('same')
  expect(await (await open('same', 'other', 'another-app')).next()).toEqual({ type: 'OPEN' })
})

it('a PeerJS key is treated as a network name, and is refused unless NETWORKS lists it', () =>
  deployedWith({ NETWORKS: '' }, async () => {
    expect(await (await open('ada', 'token', 'invented')).closeReason).toContain(
      'NETWORKS = "invented"',
    )
  }))

it('refuses an invalid id, and issues no ids while the feature is disabled', async () => {
  expect(await (await open('from:x')).closeReason).toMatch(/^bad-request/)
  await deployedWith({ FEATURES: '' }, async () => {
    expect((await fetchEdge('/compat/peerjs/peerjs/id')).status).toBe(403)
  })
})

it('a random id is released after a clean close, and stays reserved for a minute after a crash', async () => {
  const [closed, returning, gone] = [crypto.randomUUID(), crypto.randomUUID(), crypto.randomUUID()]
  const [leaving] = await Promise.all([peer(closed), peer(returning), peer(gone), peer('chosen')])
  leaving.socket.close(1000)
  await leaving.closeReason
  await abortAllDurableObjects()
  expect(await Promise.all([closed, returning, gone, 'chosen'].map(isTaken))).toEqual([
    false,
    true,
    true,
    false,
  ])

  await peer(returning)
  await later(PEERJS_RESERVED_MS + 1_000, async () => {
    expect([await isTaken(returning), await isTaken(gone)]).toEqual([true, false])
  })
})

const idsOfOneShard = Array.from({ length: 3_000 }, (_, i) => `id${i}`).filter(
  (id) => peerjsShardIndex(id) === 0,
)

testCompatRules({
  name: 'peerjs',
  pattern: '/compat/peerjs/peerjs',
  path: (number) => `/compat/peerjs/peerjs?id=${idsOfOneShard[number]}`,
  room: 'compat/peerjs/*',
  ownToken: 'secret',
  frame: '{}',
  malformed: '{',
})
