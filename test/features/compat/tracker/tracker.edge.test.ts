// Tests the WebTorrent tracker with raw sockets: offers, counts, hibernation, limits and hostile
// frames.

import { evictDurableObject, runInDurableObject } from 'cloudflare:test'
import { env } from 'cloudflare:workers'
import { expect, it } from 'vitest'
import { setSocketCaller } from '../../../../protocol/core/access/socket-caller.ts'
import { shardIndex } from '../../../../protocol/core/base/names.ts'
import {
  TRACKER_LIMITS,
  TRACKER_SWARMS_MAX,
  TRACKER_WARM_UP,
} from '../../../../protocol/features/compat/tracker/limits.ts'
import { TRACKER_RECEIVERS_MAX } from '../../../../protocol/features/compat/tracker/swarms.ts'
import { deployedWith } from '../../../rooms/signaling-room/rooms.edge.ts'
import { later, testCompatRules } from '../../../support/edge/compat-rules.ts'
import { jsonClient } from '../../../support/edge/json-client.ts'

const { COMPAT_OBJECTS } = env as unknown as { COMPAT_OBJECTS: DurableObjectNamespace }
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

it('after hibernation, offers are distributed to the members in rotation, and answers reach the sender of the offer', async () => {
  const [bob, carol] = [await member('relay', 'bob'), await member('relay', 'carol')]
  await evictDurableObject(COMPAT_OBJECTS.getByName('relay/tracker/0'))
  const alice = await member('relay', 'alice', { offers: [OFFER] })
  alice.send(announce('alice', { offers: [OFFER] }))
  expect(await alice.next()).toMatchObject({ complete: 0, incomplete: 3 })

  for (const other of [bob, carol]) {
    expect(await other.next()).toEqual(announce('alice', OFFER))
  }

  bob.send(announce('bob', { ...ANSWER, to_peer_id: id('alice') }))
  expect(await alice.next()).toEqual(announce('bob', ANSWER))
})

it('a member gets the short announce interval only for its first few announces', async () => {
  const client = await jsonClient('/compat/tracker?network=interval')
  for (let i = 1; i <= TRACKER_WARM_UP.announces; i++) {
    client.send(announce('new'))
    expect(await client.next()).toHaveProperty('interval', i < TRACKER_WARM_UP.announces ? 10 : 30)
  }
})

it('a scrape does not count members that stopped or closed their sockets', async () => {
  const seeder = await member('counts', 'seeder', { left: 0 })
  const [stopped, closed] = [await member('counts', 'stopped'), await member('counts', 'closed')]
  stopped.send(announce('stopped', { event: 'stopped' }))
  closed.socket.close(1000)
  await Promise.all([stopped.next(), closed.closeReason])
  seeder.send({ action: 'scrape', info_hash: id('swarm') })
  expect(await seeder.next()).toMatchObject({
    files: { [id('swarm')]: { complete: 1, incomplete: 0 } },
  })
  seeder.send({ action: 'scrape' })
  expect(await seeder.next()).toEqual({ action: 'scrape', files: {} })
})

it('hostile frames reach no member, and a malformed frame closes only the socket that sent it', async () => {
  const [bob, mallory] = [await member('hostile', 'bob'), await member('hostile', 'mallory')]
  for (const wrong of [null, 1, 'text', [null], [{ ...OFFER, offer: 1 }], { length: 1e9 }]) {
    for (const field of ['offers', 'answer', 'info_hash', 'peer_id']) {
      mallory.send(announce('mallory', { to_peer_id: id('bob'), [field]: wrong }))
    }
  }

  mallory.send(announce('mallory', { offers: [{ ...OFFER, offer_id: 'x'.repeat(200) }] }))
  mallory.send(announce('bob', { event: 'stopped' }))
  mallory.socket.send('{')
  expect(await mallory.closeReason).toBe('malformed')
  await member('hostile', 'alice', { offers: [OFFER] })
  expect(await bob.next()).toEqual(announce('alice', OFFER))
})

it('a member still receives its answers after older sockets announce the same peer id', async () => {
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

it('limits the number of swarms per socket, even after hibernation', async () => {
  const client = await member('many', 'many')
  const join = (i: number) => client.send(announce('€', { info_hash: id(`€${i}`) }))

  for (let i = 1; i < TRACKER_SWARMS_MAX; i++) {
    join(i)
  }

  for (let i = 1; i < TRACKER_SWARMS_MAX; i++) {
    expect(await client.next()).toHaveProperty('interval')
  }

  await evictDurableObject(COMPAT_OBJECTS.getByName('many/tracker/0'))
  join(0)
  expect(await client.next()).toHaveProperty('failure reason')
})

it('limits the number of open sockets per address, and does not count silent sockets', async () => {
  async function statusFor(address: string) {
    const url = new URL('https://edge.example')
    setSocketCaller(url, { address, payer: 'local' })
    const answer = await COMPAT_OBJECTS.getByName('address/tracker/0').fetch(url, {
      headers: { Upgrade: 'websocket' },
    })
    answer.webSocket?.accept()

    return answer.status
  }

  await deployedWith({ SOCKETS_PER_ADDRESS_MAX: 2 }, async () => {
    expect([await statusFor('one'), await statusFor('one')]).toEqual([101, 101])
    expect([await statusFor('one'), await statusFor('another')]).toEqual([503, 101])
    expect(await later(TRACKER_LIMITS.silenceMs + 1_000, () => statusFor('one'))).toBe(101)
  })
})

it('a swarm spans several objects, even after all of them have hibernated', () =>
  deployedWith({ TRACKER_SHARDS: 3 }, async () => {
    const objects = [0, 1, 2].map((at) => COMPAT_OBJECTS.getByName(`wide/tracker/${at}`))
    const socketCounts = () =>
      Promise.all(
        objects.map((each) => runInDurableObject(each, (_, ctx) => ctx.getWebSockets().length)),
      )
    const members = [await member('wide', 'm0'), await member('wide', 'm1')]

    while ((await socketCounts()).includes(0)) {
      members.push(await member('wide', `m${members.length}`))
    }

    for (const each of objects) {
      await evictDurableObject(each)
    }

    const alice = await member('wide', 'alice')
    for (const _ of members) {
      alice.send(announce('alice', { offers: [OFFER] }))
      expect(await alice.next()).toMatchObject({ incomplete: members.length + 1 })
    }

    for (const [at, other] of members.entries()) {
      expect(await other.next()).toEqual(announce('alice', OFFER))
      other.send(announce(`m${at}`, { ...ANSWER, to_peer_id: id('alice') }))
      expect(await alice.next()).toEqual(announce(`m${at}`, ANSWER))
      other.socket.close(1000)
    }

    const other =
      ['a', 'b', 'c'].map(id).find((hash) => shardIndex(hash, 3) !== shardIndex(id('swarm'), 3)) ??
      ''
    alice.send(announce('alice', { info_hash: other, left: 0 }))
    await alice.next()
    const scrape = () => {
      alice.send({ action: 'scrape', info_hash: [id('swarm'), other] })
      return alice.next()
    }
    await expect
      .poll(scrape)
      .toMatchObject({ files: { [id('swarm')]: { incomplete: 1 }, [other]: { complete: 1 } } })
  }))

testCompatRules({
  name: 'tracker',
  pattern: '/compat/tracker',
  path: () => '/compat/tracker?',
  room: 'compat/tracker',
  frame: '{}',
  malformed: '{',
})
