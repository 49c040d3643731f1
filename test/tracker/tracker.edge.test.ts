// The WebTorrent tracker with raw sockets: offers, counts, hibernation, limits and hostile frames.

import { evictDurableObject } from 'cloudflare:test'
import { env } from 'cloudflare:workers'
import { expect, it } from 'vitest'
import { SOCKET_EXPIRY_HEADER } from '../../protocol/core/access/socket-expiry.ts'
import { JSON_LENGTH_MAX } from '../../protocol/core/json-socket.ts'
import { ADDRESS_HEADER } from '../../protocol/core/rate-limit/connection-limit.ts'
import { ADDRESS_CONNECTIONS_MAX } from '../../protocol/core/rate-limit/gateway-limits.ts'
import { TRACKER_RECEIVERS_MAX, TRACKER_SWARMS_MAX, TRACKER_WARM_UP } from '../../protocol/tracker/limits.ts'
import { deployedWith } from '../core/rooms.edge.ts'
import { INVALID_JSON_FRAMES, jsonClient } from '../support/edge/json-client.ts'
import { TOKEN_SECRET } from '../support/tokens.ts'

const { TRACKERS } = env as unknown as { TRACKERS: DurableObjectNamespace }
const id = (name: string) => name.padEnd(20, '\xff')
const announce = (name: string, more = {}) => ({
  action: 'announce',
  info_hash: id('swarm'),
  peer_id: id(name),
  ...more,
})
const OFFER = { offer_id: id('offer'), offer: { type: 'offer', sdp: 'o' } }
const ANSWER = { offer_id: id('offer'), answer: { type: 'answer', sdp: 'a' } }

async function member(network: string, name: string, more = {}) {
  const client = await jsonClient(`/compat/tracker?network=${network}`)
  client.send(announce(name, more))
  expect(await client.next()).toHaveProperty('interval')
  return client
}

it('tracker: after hibernation, offers go to each member in rotation, and answers come back', async () => {
  const [bob, carol] = [await member('relay', 'bob'), await member('relay', 'carol')]
  await evictDurableObject(TRACKERS.getByName('relay'))
  const alice = await member('relay', 'alice', { offers: [OFFER] })
  alice.send(announce('alice', { offers: [OFFER] }))
  expect(await alice.next()).toMatchObject({ complete: 0, incomplete: 3 })
  for (const other of [bob, carol]) expect(await other.next()).toEqual(announce('alice', OFFER))
  bob.send(announce('bob', { ...ANSWER, to_peer_id: id('alice') }))
  expect(await alice.next()).toEqual(announce('bob', ANSWER))
})

it('tracker: only a new member gets the short interval', async () => {
  const client = await jsonClient('/compat/tracker?network=interval')
  for (let i = 1; i <= TRACKER_WARM_UP.announces; i++) {
    client.send(announce('new'))
    expect(await client.next()).toHaveProperty('interval', i < TRACKER_WARM_UP.announces ? 10 : 30)
  }
})

it('tracker: a scrape counts no member that stopped or closed its socket', async () => {
  const seeder = await member('counts', 'seeder', { left: 0 })
  const [stopped, closed] = [await member('counts', 'stopped'), await member('counts', 'closed')]
  stopped.send(announce('stopped', { event: 'stopped' }))
  closed.socket.close(1000)
  await Promise.all([stopped.next(), closed.closeReason])
  seeder.send({ action: 'scrape', info_hash: id('swarm') })
  expect(await seeder.next()).toMatchObject({ files: { [id('swarm')]: { complete: 1, incomplete: 0 } } })
  seeder.send({ action: 'scrape' })
  expect(await seeder.next()).toEqual({ action: 'scrape', files: {} })
})

it('tracker: hostile frames reach no member, and a flood closes only its own socket', async () => {
  const [bob, mallory] = [await member('hostile', 'bob'), await member('hostile', 'mallory')]
  for (const frame of INVALID_JSON_FRAMES) mallory.socket.send(frame)
  for (const wrong of [null, 1, 'text', [null], [{ ...OFFER, offer: 1 }], { length: 1e9 }])
    for (const field of ['offers', 'answer', 'info_hash', 'peer_id'])
      mallory.send(announce('mallory', { to_peer_id: id('bob'), [field]: wrong }))
  mallory.send(announce('bob', { event: 'stopped' }))
  for (let i = 0; i < 60; i++) mallory.socket.send('x'.repeat(JSON_LENGTH_MAX))
  expect(await mallory.closeReason).toBe('flooding')
  await member('hostile', 'alice', { offers: [OFFER] })
  expect(await bob.next()).toEqual(announce('alice', OFFER))
})

it('tracker: a member still gets its answers after older sockets copy its peer id', async () => {
  const copies = await Promise.all(
    Array.from({ length: TRACKER_RECEIVERS_MAX }, () => member('copy', 'mallory')),
  )
  const [alice, bob] = [await member('copy', 'alice'), await member('copy', 'bob')]
  for (const client of [...copies, alice]) {
    client.send(announce('alice'))
    await client.next()
  }
  bob.send(announce('bob', { ...ANSWER, to_peer_id: id('alice') }))
  bob.send({ action: 'scrape' })
  await bob.next()
  alice.send({ action: 'scrape' })
  expect(await alice.next()).toEqual(announce('bob', ANSWER))
})

it('tracker: limits the swarms of a socket, also after hibernation', async () => {
  const client = await member('many', 'many')
  const join = (i: number) => client.send(announce('€', { info_hash: id(`€${i}`) }))
  for (let i = 1; i < TRACKER_SWARMS_MAX; i++) join(i)
  for (let i = 1; i < TRACKER_SWARMS_MAX; i++) expect(await client.next()).toHaveProperty('interval')
  await evictDurableObject(TRACKERS.getByName('many'))
  join(0)
  expect(await client.next()).toHaveProperty('failure reason')
})

it('tracker: limits the sockets of an address', async () => {
  const headers = { Upgrade: 'websocket', [ADDRESS_HEADER]: 'one', [SOCKET_EXPIRY_HEADER]: 'Infinity' }
  const refusals: string[] = []
  for (let i = 0; i <= ADDRESS_CONNECTIONS_MAX; i++) {
    const { webSocket } = await TRACKERS.getByName('address').fetch('https://edge.example', { headers })
    webSocket?.addEventListener('close', ({ reason }) => void refusals.push(`${i} ${reason}`))
    webSocket?.accept()
  }
  await expect.poll(() => refusals).toEqual([`${ADDRESS_CONNECTIONS_MAX} edge-busy`])
})

it.each([
  ['without a token on a closed edge', { TOKEN_SECRET }, 'not-allowed'],
  ['if COMPAT_TRACKER is off', { COMPAT_TRACKER: 'off' }, 'forbidden'],
])('tracker: refuses a socket %s', async (_, settings, code) => {
  await deployedWith(settings, async () => {
    expect(await (await jsonClient('/compat/tracker')).closeReason).toContain(code)
  })
})
