// Tests clients that are configured with two edges. While the first edge is down, rooms and mail
// use the second.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest'
import { Edge } from '../../../client/core/edge/edge.ts'
import type { Channel, HandleState, ReadyWaypost } from '../../../client/index.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { reportOf } from '../../support/clients/report.ts'
import { freePort, LocalEdge } from '../../support/servers/local-edge.ts'

/** The two edges do not share a secret. */
const OTHER_SECRET = { PASS_SECRET: toBase64url(crypto.getRandomValues(new Uint8Array(32))) }

let first: LocalEdge
let second: LocalEdge
let directory = ''

beforeAll(async () => {
  ;[first, second] = [await LocalEdge.start(), await LocalEdge.start({ vars: OTHER_SECRET })]
})
afterAll(async () => {
  await first?.stop()
  await second?.stop()
})
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'waypost-edges-'))
})
afterEach(() => rmSync(directory, { recursive: true, force: true }))

const both = () => [first.url, second.url]
const as = (identity: string) => ({ identity, directory })

const edgesOf = (waypost: ReadyWaypost) =>
  (reportOf(waypost).edges ?? []).map(({ state, inUse }) => (inUse ? `${state}, in use` : state))

const uses = (waypost: ReadyWaypost, edge: LocalEdge, timeout = 20_000) =>
  expect.poll(() => waypost.status().edge, { timeout }).toBe(`${edge.url}/`)

const isOpen = (waypost: ReadyWaypost) =>
  expect.poll(() => reportOf(waypost).mail?.state, { timeout: 20_000 }).toBe('open')

/** Returns an array that collects the channel's messages as they arrive. */
function messagesOf({ channel }: { channel(name: string): Pick<Channel, 'on'> }): unknown[] {
  const messages: unknown[] = []
  channel('chat').on('message', (message) => void messages.push(message))
  return messages
}

describe('two edges', () => {
  it('are tried in order, and the first that answers is used', async () => {
    const here = await openClient(both())
    await expect.poll(() => edgesOf(here)).toEqual(['healthy, in use', 'healthy'])
    const gone = `http://127.0.0.1:${await freePort()}`
    const startedMs = performance.now()
    const there = await openClient([gone, second.url])
    await uses(there, second)
    expect(performance.now() - startedMs).toBeLessThan(5_000)
    const room = newRoom()
    const other = await openClient([second.url])
    expect(reportOf(other).edges).toBe(undefined)
    const [one] = await Promise.all([there.room(room).ready, other.room(room).ready])
    await expect.poll(() => one.peers[0]?.id).toBe(other.id)
  })

  it('make a room time out if neither works, and must be passed as a valid list', async () => {
    const gone = async () => `http://127.0.0.1:${await freePort()}`
    const edges = [await gone(), await gone()]
    const lost = await openClient(edges)
    expect(await codeOf(lost.room(newRoom(), { timeoutMs: 1_500 }).ready)).toBe('edge-unreachable')
    await expect(openClient([])).rejects.toThrow(TypeError)
    await expect(openClient([first.url, first.url])).rejects.toThrow(RangeError)
    await expect(openClient([first.url, 'ftp://other'])).rejects.toThrow(TypeError)
  })

  it('let rooms and links fail over to the second, and return to the first', {
    timeout: 150_000,
  }, async () => {
    const [alice, bob] = await Promise.all([openClient(both()), openClient(both())])
    const name = newRoom()
    const [room, bobs] = await Promise.all([alice.room(name).ready, bob.room(name).ready])
    await expect.poll(() => [room.peers.length, bobs.peers.length]).toEqual([1, 1])
    const states: HandleState[] = []
    const left: string[] = []
    room.on('state', (state) => void states.push(state))
    room.on('leave', ({ id }) => void left.push(id))
    const received = messagesOf(bobs)
    const chat = room.channel('chat')
    await chat.send('before')

    const killedMs = performance.now()
    await first.kill()
    const underWay = Array.from({ length: 20 }, (_, i) => chat.send(`under way ${i}`))
    expect((await Promise.all(underWay)).map(({ via }) => via)).toEqual(Array(20).fill('relay'))
    expect(alice.status().edge).toBe(`${second.url}/`)

    // A broadcast resolves once the edge has it, which may be before Bob has followed.
    await uses(bob, second)
    const backMs = performance.now() - killedMs
    expect(edgesOf(alice)).toEqual(['failed', 'healthy, in use'])
    expect(backMs).toBeLessThan(20_000)

    await first.up()
    await Promise.all([uses(alice, first, 90_000), uses(bob, first, 90_000)])
    await chat.send('after')
    const all = ['before', ...Array.from({ length: 20 }, (_, i) => `under way ${i}`), 'after']
    await expect.poll(() => received).toEqual(all)
    expect(room.state).toBe('online')
    expect(states).toEqual(['offline', 'online', 'offline', 'online'])
    expect(left).toEqual([])
    expect(reportOf(alice).drops['pass-foreign']).toBe(undefined)
  })

  it('deliver mail once and in order, even if some was sent through each edge', {
    timeout: 150_000,
  }, async () => {
    const [alice, bob] = [
      await openClient(both(), as('alice')),
      await openClient(both(), as('bob')),
    ]
    await Promise.all([isOpen(alice), isOpen(bob)])

    // Sending mail requires the recipient's prekeys, so wait until both edges have them.
    await expect
      .poll(() => edgesOf(alice).concat(edgesOf(bob)))
      .toEqual(['healthy, in use', 'healthy', 'healthy, in use', 'healthy'])
    const bobsId = bob.id
    const mail = alice.channel('chat')
    await bob.close()
    expect((await mail.send('at the first', { to: bobsId })).via).toBe('mailbox')
    await first.kill()
    expect((await mail.send('at the second', { to: bobsId })).via).toBe('mailbox')
    expect((await mail.send('at the second too', { to: bobsId })).via).toBe('mailbox')

    const again = await openClient(both(), as('bob'))
    const received = messagesOf(again)

    // Bob reports the gap, so Alice repeats the first message through the second edge.
    const sent = ['at the first', 'at the second', 'at the second too']
    await expect.poll(() => received).toEqual(sent)

    // The first edge still has its copy, which comes before this message in Bob's mailbox there.
    await first.up()
    await Promise.all([uses(alice, first, 60_000), uses(again, first, 60_000)])
    await mail.send('at the first again', { to: bobsId })

    const receipts: string[] = []
    mail.on('receipt', ({ state }) => void receipts.push(state))
    await expect
      .poll(() => receipts.filter((state) => state === 'handled').length, { timeout: 60_000 })
      .toBe(4)
    expect(received).toEqual([...sent, 'at the first again'])
  })
})

describe('discovered edges', () => {
  it('are used by a persistent identity when its configured edges do not respond, unless relayOnly is set', async () => {
    const relays = JSON.stringify([{ url: first.url }, { url: second.url }])
    await first.restart({ EDGES: relays })
    const asked = vi.spyOn(Edge.prototype, 'refreshInfo')
    const alice = await openClient(first.url, as('alice'))
    await isOpen(alice)
    expect(reportOf(alice).edges).toBe(undefined)

    // After connecting, a client with a persistent identity fetches the list of other edges.
    // `refreshInfo` resolves once that list is stored.
    await vi.waitFor(() => expect(asked).toHaveResolved(), 20_000)
    asked.mockRestore()
    await alice.close()
    await first.kill()
    const again = await openClient(first.url, as('alice'))
    await uses(again, second)
    await expect
      .poll(() => reportOf(again).edges)
      .toEqual([
        { url: `${first.url}/`, state: 'failed', inUse: false, discovered: false },
        { url: `${second.url}/`, state: 'healthy', inUse: true, discovered: true },
      ])

    await again.room(newRoom()).ready
    await again.close()
    const hidden = await openClient(first.url, { ...as('alice'), relayOnly: true })
    expect(await codeOf(hidden.room(newRoom(), { timeoutMs: 1_000 }).ready)).toBe(
      'edge-unreachable',
    )
    expect(reportOf(hidden).edges).toBe(undefined)
    await hidden.close()
    const stranger = await openClient(first.url)
    expect(await codeOf(stranger.room(newRoom(), { timeoutMs: 1_000 }).ready)).toBe(
      'edge-unreachable',
    )
    await first.up()
  })
})
