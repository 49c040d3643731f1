// The PeerJS server with raw sockets: ids, waiting signals, hibernation, access and hostile frames.

import { evictDurableObject } from 'cloudflare:test'
import { env } from 'cloudflare:workers'
import { expect, it, vi } from 'vitest'
import { createToken } from '../../client/token.ts'
import type { PeerjsShard } from '../../durable-objects/peerjs/index.ts'
import { JSON_LENGTH_MAX } from '../../protocol/core/json-socket.ts'
import { PEERJS_SILENCE_MS } from '../../protocol/peerjs/limits.ts'
import { peerjsShardOf } from '../../protocol/peerjs/signals.ts'
import { deployedWith } from '../core/rooms.edge.ts'
import { INVALID_JSON_FRAMES, jsonClient } from '../support/edge/json-client.ts'
import { ask } from '../support/edge/request.ts'
import { TOKEN_SECRET } from '../support/tokens.ts'

const { PEERJS_SHARDS } = env as unknown as { PEERJS_SHARDS: DurableObjectNamespace<PeerjsShard> }
const shardOf = (id: string) => PEERJS_SHARDS.getByName(peerjsShardOf(id))
const offer = (dst: string) => ({ type: 'OFFER', dst, payload: { connectionId: 'c' } })
const open = (id: string, token = 'secret') =>
  jsonClient(`/compat/peerjs/peerjs?key=peerjs&id=${id}&token=${token}`)

async function peer(id: string, token?: string) {
  const client = await open(id, token)
  expect(await client.next()).toEqual({ type: 'OPEN' })
  return client
}

async function later(ms: number, run: () => Promise<unknown>) {
  const clock = vi.spyOn(Date, 'now').mockReturnValue(Date.now() + ms)
  await run().finally(() => clock.mockRestore())
}

it('peerjs: only the same token replaces the socket of an id, also after hibernation', async () => {
  const first = await peer('owner')
  await evictDurableObject(shardOf('owner'))
  first.send({ type: 'HEARTBEAT' })
  expect(await first.next()).toEqual({ type: 'HEARTBEAT' })
  expect(await (await open('owner', 'other')).next()).toMatchObject({ type: 'ID-TAKEN' })
  await peer('owner')
  expect(await first.closeReason).toBe('superseded')
})

it('peerjs: a silent peer loses its id', async () => {
  const silent = await peer('silent')
  await later(PEERJS_SILENCE_MS + 1_000, () => peer('silent', 'other'))
  expect(await silent.closeReason).toBe('vanished')
})

it('peerjs: an offer waits for a late peer, and expires for an absent peer', async () => {
  const caller = await peer('caller')
  caller.send(offer('late'))
  await expect.poll(async () => (await shardOf('late').probe()).waiting).toBe(1)
  expect(await (await peer('late')).next()).toEqual({ ...offer('late'), src: 'caller' })
  caller.send(offer('absent'))
  expect(await caller.next()).toEqual({ type: 'EXPIRE', src: 'absent', dst: 'caller' })
})

it('peerjs: hostile frames reach no peer, and a flood closes only its own socket', async () => {
  const [alice, bob, mallory, large] = await Promise.all([peer('a'), peer('b'), peer('m'), peer('l')])
  for (const frame of INVALID_JSON_FRAMES) mallory.socket.send(frame)
  for (const wrong of [{ type: 'EXPIRE' }, { type: 'ERROR' }, { payload: null }, { dst: ['b'] }])
    mallory.send({ ...offer('b'), ...wrong })
  const growing = `[${Array(4_000).fill('1e20')}]`
  mallory.socket.send(`{"type":"LEAVE","dst":"b","payload":${growing}}`)
  mallory.send({ ...offer('b'), src: 'a', extra: 1 })
  expect(await bob.next()).toEqual({ ...offer('b'), src: 'm' })
  for (let i = 0; i < 60; i++) mallory.socket.send('x'.repeat(JSON_LENGTH_MAX))
  large.socket.send('x'.repeat(JSON_LENGTH_MAX + 1))
  expect([await mallory.closeReason, await large.closeReason]).toEqual(['flooding', 'too-large'])
  await evictDurableObject(shardOf('b'))
  alice.send(offer('b'))
  expect(await bob.next()).toEqual({ ...offer('b'), src: 'a' })
})

it('peerjs: a closed edge needs a token, and closes the socket after the token expires', async () => {
  await deployedWith({ TOKEN_SECRET }, async () => {
    expect(await (await open('guest')).closeReason).toMatch(/^not-allowed/)
    const access = { rooms: ['compat/peerjs'], expiresAt: new Date(Date.now() + 60_000) }
    const user = await peer('user', await createToken(TOKEN_SECRET, access))
    await later(61_000, async () => {
      user.send(offer('user'))
      expect(await user.closeReason).toBe('lease-ended')
    })
  })
})

it('peerjs: refuses an invalid id, and all clients if COMPAT_PEERJS is off', async () => {
  expect(await (await open('from:x')).closeReason).toMatch(/^bad-request/)
  await deployedWith({ COMPAT_PEERJS: 'off' }, async () => {
    expect(await (await open('valid')).closeReason).toBe('forbidden')
    expect((await ask('/compat/peerjs/peerjs/id')).status).toBe(403)
  })
})
