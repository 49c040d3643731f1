// Priorities on an uplink of 2 Mbit/s, which is busy with 3 MB for at least twelve seconds.

import { beforeEach, describe, expect, it } from 'vitest'
import type { Priority } from '../../../client/index.ts'
import { createFile } from '../../features/documents/simulated-file.ts'
import { MINUTE, SECOND, startTeam, type Team } from '../../sim/clients/team.ts'
import { fillRoom, join, type Member, numbers, watch } from '../members.ts'

const UPLINK_BYTES_PER_SECOND = 250_000
const LOAD_BYTES = 3_000_000
const DIRECT = { relayOnly: false }

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

/** Slows down the sender's uplink, and sends the load in `count` numbered messages. */
function saturate({ tab, chat }: Member, count: number, priority: Priority, audience = {}) {
  tab.page.uplink.bytesPerSecond = UPLINK_BYTES_PER_SECOND
  tab.page.directUplink.bytesPerSecond = UPLINK_BYTES_PER_SECOND

  const options = { ...audience, priority, timeoutMs: 2 * MINUTE }
  const send = (number: number) => chat.send([number, new Uint8Array(LOAD_BYTES / count)], options)

  return watch(tab, () => Promise.all(numbers(count).map(send)))
}

async function joinPair(options = DIRECT) {
  const ada = await join(team, 'ada', options)
  const bob = await join(team, 'bob', options)
  await team.advance(10 * SECOND)

  return { ada, bob }
}

const loadOf = ({ received }: Member) => received.filter(Array.isArray).map(([number]) => number)
const sentBytesOf = ({ tab }: Member) =>
  tab.page.uplink.totalBytes + tab.page.directUplink.totalBytes

describe.each([
  { way: 'directly to one peer', relayOnly: false, isToAll: false },
  { way: 'directly to a room', relayOnly: false, isToAll: true },
  { way: 'by relay to one peer', relayOnly: true, isToAll: false },
  { way: 'by relay to a room', relayOnly: true, isToAll: true },
])('sent $way', ({ relayOnly, isToAll }) => {
  it.each([300, 1])('each higher priority overtakes a load of %i low messages', async (count) => {
    const { ada, bob } = await fillRoom(team, 3, { relayOnly })
    const audience = isToAll ? {} : { to: bob.id }
    const load = saturate(ada, count, 'low', audience)
    await team.advance(3 * SECOND)

    for (const priority of ['critical', 'high', 'normal'] as const) {
      watch(ada.tab, () => ada.chat.send(priority, { ...audience, priority }))
      await team.until(() => bob.received.includes(priority), 1.5 * SECOND)
    }

    expect(loadOf(bob).length).toBeLessThan(count)
    await team.advance(2 * MINUTE)
    expect([load.code, loadOf(bob), bob.events]).toEqual(['none', numbers(count), []])
  })

  it('a low message is not starved by critical ones', async () => {
    const { ada, bob } = await fillRoom(team, 3, { relayOnly })
    const audience = isToAll ? {} : { to: bob.id }
    saturate(ada, 300, 'critical', audience)
    await team.advance(3 * SECOND)

    watch(ada.tab, () => ada.chat.send('low', { ...audience, priority: 'low' }))
    await team.until(() => bob.received.includes('low'), 2 * SECOND)
    expect(loadOf(bob).length).toBeLessThan(300)
  })

  it('the load leaves only once if it has one receiver', async () => {
    const ada = await join(team, 'ada', { relayOnly })
    const bob = await join(team, 'bob', { relayOnly })
    await team.advance(10 * SECOND)

    const bytesBefore = sentBytesOf(ada)
    saturate(ada, 300, 'low', isToAll ? {} : { to: bob.id })
    await team.advance(MINUTE)

    expect(loadOf(bob)).toEqual(numbers(300))
    expect(sentBytesOf(ada) - bytesBefore).toBeLessThan(1.1 * LOAD_BYTES)
  })
})

describe.each([
  { what: 'one peer wait for a slow broadcast', isToAll: false, relayOnly: false },
  { what: 'one peer wait for a slow relayed broadcast', isToAll: false, relayOnly: true },
  { what: 'a room wait for a slow message to one peer', isToAll: true, relayOnly: false },
])('while low messages to $what', ({ isToAll, relayOnly }) => {
  it('urgent ones arrive, and their calls resolve', async () => {
    const { ada, bob } = await joinPair({ relayOnly })
    const [audience, otherAudience] = isToAll ? [{}, { to: bob.id }] : [{ to: bob.id }, {}]
    const send = (message: unknown, priority: Priority) =>
      ada.chat.send(message, { ...audience, priority, timeoutMs: 2 * MINUTE })

    // The larger count fills a window. Broadcasts are fewer, because each has to be signed.
    const count = isToAll ? 40 : 1_100
    saturate(ada, 1, 'low', otherAudience)
    const waiting = watch(ada.tab, () => Promise.all(numbers(count).map((n) => send(n, 'low'))))
    await team.advance(3 * SECOND)

    const urgent = watch(ada.tab, () => send('urgent', 'high'))
    await team.advance(1.5 * SECOND)
    expect([urgent.code, bob.received]).toEqual(['none', ['urgent']])

    await team.advance(MINUTE)
    expect([waiting.code, bob.received.slice(2)]).toEqual(['none', numbers(count)])
  })
})

it('a critical broadcast overtakes in a large room, whose members miss nothing', async () => {
  const { ada, bob, members } = await fillRoom(team, 12)
  const bytesBefore = sentBytesOf(ada)
  saturate(ada, 100, 'low')
  await team.advance(3 * SECOND)

  watch(ada.tab, () => ada.chat.send('alarm', { priority: 'critical' }))
  await team.advance(2 * MINUTE)

  expect(bob.received.slice(0, 50)).toContain('alarm')
  expect([loadOf(bob), members.flatMap(({ events }) => events)]).toEqual([numbers(100), []])
  expect(sentBytesOf(ada) - bytesBefore).toBeLessThan(1.1 * LOAD_BYTES)
})

it('a slow member misses none of the broadcasts that a critical one has overtaken', async () => {
  const { ada, bob } = await fillRoom(team, 3, DIRECT)

  // The log confirms the whole load long before either of its copies has reached Bob.
  const { bytesPerSecond } = ada.tab.page.uplink
  saturate(ada, 60, 'low')
  ada.tab.page.uplink.bytesPerSecond = bytesPerSecond
  ada.tab.page.directUplink.bytesPerSecond = UPLINK_BYTES_PER_SECOND / 4
  bob.tab.page.downStalledUntilMs = team.world.nowMs + 15 * SECOND
  await team.advance(3 * SECOND)

  watch(ada.tab, () => ada.chat.send('alarm', { priority: 'critical' }))
  await team.advance(2 * MINUTE)

  expect(loadOf(bob)).toEqual(numbers(60))
})

describe.each(['one peer', 'a room'])('a critical message to %s', (whom) => {
  function sendAlarm(from: Member, to: Member) {
    const audience = whom === 'a room' ? {} : { to: to.id }
    return watch(from.tab, () => from.chat.send('alarm', { ...audience, priority: 'critical' }))
  }

  it('does not wait for a direct path that has just failed, and arrives once', async () => {
    const { ada, bob } = await fillRoom(team, 3, DIRECT)
    const untilMs = team.world.nowMs + 3 * SECOND
    ada.tab.page.directCutUntilMs.set(bob.tab.page, untilMs)
    bob.tab.page.directCutUntilMs.set(ada.tab.page, untilMs)

    sendAlarm(ada, bob)
    await team.advance(SECOND / 4)
    expect(bob.received).toEqual(['alarm'])

    await team.advance(MINUTE)
    expect(bob.received).toEqual(['alarm'])
  })

  it('takes the relay too while the link is busy with low messages', async () => {
    const { ada, bob } = await fillRoom(team, 3, DIRECT)
    saturate(ada, 300, 'low', { to: bob.id })
    await team.advance(3 * SECOND)
    ada.tab.page.directCutUntilMs.set(bob.tab.page, team.world.nowMs + 3 * SECOND)

    sendAlarm(ada, bob)
    await team.advance(SECOND / 4)
    expect(bob.received).toContain('alarm')
  })

  it('does not wait for an edge that has just failed', async () => {
    const { ada, bob } = await fillRoom(team, 3, DIRECT)
    ada.tab.page.upStalledUntilMs = team.world.nowMs + 3 * SECOND

    const call = sendAlarm(ada, bob)
    await team.advance(SECOND / 4)
    expect([call.code, bob.received]).toEqual(['none', ['alarm']])
  })
})

describe('a busy path is not a dead one', () => {
  it('after one stall, the log gets no broadcast that the link has delivered', async () => {
    const { ada, bob } = await joinPair()
    const { page } = ada.tab
    const bytesBefore = page.uplink.totalBytes
    const load = saturate(ada, 300, 'low')
    page.uplink.bytesPerSecond = UPLINK_BYTES_PER_SECOND / 10

    await team.advance(SECOND)
    page.directCutUntilMs.set(bob.tab.page, team.world.nowMs + 2 * SECOND)
    await team.advance(MINUTE)

    expect([load.code, loadOf(bob)]).toEqual(['none', numbers(300)])
    expect(page.uplink.totalBytes - bytesBefore).toBeLessThan(LOAD_BYTES / 4)
  })

  it('broadcasts that wait for messages to their one receiver stay off the edge', async () => {
    const { ada, bob } = await joinPair()
    const bytesBefore = sentBytesOf(ada)
    const loads = [saturate(ada, 300, 'low', { to: bob.id }), saturate(ada, 300, 'low')]
    await team.advance(MINUTE)

    expect(loads.map(({ code }) => code)).toEqual(['none', 'none'])
    expect(sentBytesOf(ada) - bytesBefore).toBeLessThan(2.2 * LOAD_BYTES)
  })

  it('a file leaves a link of 400 kbit/s direct', async () => {
    const { ada, bob } = await joinPair()
    await bob.tab.run(() => bob.chat.on('file', (offer) => void offer.accept()))
    ada.tab.page.directUplink.bytesPerSecond = 50_000

    const sending = watch(ada.tab, () => ada.chat.sendFile(createFile(800_000), { to: bob.id }))
    const paths = new Set<unknown>()

    while (sending.code === 'pending') {
      await team.advance(SECOND / 10)
      paths.add(await ada.tab.run((waypost) => waypost.status().links[0]?.via))
    }

    expect([sending.code, ...paths]).toEqual(['none', 'direct'])
  })

  it('a large broadcast leaves the room online at 80 kbit/s', async () => {
    const { ada } = await joinPair({ relayOnly: true })
    const states: string[] = []
    await ada.tab.run(() => ada.room.on('state', () => states.push(ada.room.state)))
    ada.tab.page.uplink.bytesPerSecond = 10_000

    const sending = watch(ada.tab, () => ada.chat.send(new Uint8Array(60_000)))
    await team.advance(MINUTE)

    expect([sending.code, states]).toEqual(['none', []])
  })
})
