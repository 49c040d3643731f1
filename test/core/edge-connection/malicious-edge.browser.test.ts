// Tests clients against a malicious edge that diverts WebRTC connections, repeats, reorders and
// misdelivers messages, and lies about the members of a room. Links are encrypted end to end, so
// the edge cannot read or change a message.

import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import {
  openAccomplice,
  order,
  startMaliciousEdge,
} from '../../support/accomplice/malicious-edge.ts'
import type { Overheard } from '../../support/accomplice/mallory.ts'
import { TestBrowser } from '../../support/browser.ts'
import type { LocalEdge } from '../../support/local-edge.ts'
import { areLinked, openPair, PageClient } from '../../support/page-client.ts'

const SECRET = 'nobody else shall read number'

let edge: LocalEdge
let browser: TestBrowser
let rooms = 0

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([startMaliciousEdge(), TestBrowser.launch()])
})
afterEach(() => browser?.closePages())
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

const newRoom = () => `malice-${++rooms}`

const pair = (room: string, relayOnly = false) => openPair(browser, edge.url, { room, relayOnly })

interface Talk {
  on: boolean
  said: number
  vias: string[]
  sends: Promise<unknown>[]
}

/**
 * Sends numbered messages, each once reliably and once unreliably, until stopped. Records which
 * paths were used.
 */
async function talks(peer: PageClient, to: PageClient): Promise<void> {
  await peer.page.evaluate(
    ([to, secret]) => {
      const talk: Talk = { on: true, said: 0, vias: [], sends: [] }
      Object.assign(globalThis, { talk })
      const chat = tab.room.channel('chat')
      tab.waypost.on('status', ({ links }) => talk.vias.push(links[0]?.via ?? 'none'))
      const next = () => {
        if (!talk.on) {
          return
        }

        const text = `${secret} ${talk.said++}`
        chat.send(`unreliable ${text}`, { to, reliable: false }).catch(() => {})
        talk.sends.push(chat.send(text, { to }).then(({ via }) => talk.vias.push(via)))
        setTimeout(next, 40)
      }

      next()
    },
    [to.id, SECRET] as const,
  )
}

function vias(peer: PageClient): Promise<string[]> {
  return peer.page.evaluate(() => [...new Set((globalThis as unknown as { talk: Talk }).talk.vias)])
}

/** Stops sending, and resolves once all messages are acknowledged. */
function stopsTalking(peer: PageClient): Promise<{ said: number; vias: string[] }> {
  return peer.page.evaluate(async () => {
    const { talk } = globalThis as unknown as { talk: Talk }
    talk.on = false
    await Promise.all(talk.sends)

    return { said: talk.said, vias: [...new Set(talk.vias)] }
  })
}

/** Stops sending, and returns the numbers of the acknowledged messages. */
function acknowledgedBy(peer: PageClient): Promise<number[]> {
  return peer.page.evaluate(async () => {
    const { talk } = globalThis as unknown as { talk: Talk }
    talk.on = false
    const outcomes = await Promise.allSettled(talk.sends)

    return outcomes.flatMap(({ status }, number) => (status === 'fulfilled' ? [number] : []))
  })
}

async function numbersReceived(peer: PageClient): Promise<number[]> {
  const reliable = (await peer.messages()).map(String).filter((text) => text.startsWith(SECRET))
  return reliable.map((text) => Number(text.slice(SECRET.length)))
}

/** Asserts that every number arrived exactly once and in order. */
async function heardOnce(peer: PageClient, said: number): Promise<void> {
  expect(await numbersReceived(peer)).toEqual(Array.from({ length: said }, (_, n) => n))
}

/** Asserts that no unreliable message arrived twice, and returns how many arrived. */
async function unreliableHeard(peer: PageClient): Promise<number> {
  const messages = (await peer.messages()).filter((text) => String(text).startsWith('unreliable'))
  expect(new Set(messages).size).toBe(messages.length)
  return messages.length
}

async function dropsOf(...peers: PageClient[]): Promise<Record<string, number>> {
  const all: Record<string, number> = {}
  for (const { drops } of await Promise.all(peers.map((peer) => peer.report()))) {
    for (const [reason, count] of Object.entries(drops)) {
      all[reason] = (all[reason] ?? 0) + count
    }
  }

  return all
}

const receivesNumber = (peer: PageClient, n: number) => peer.receives(`${SECRET} ${n}`, 45_000)
const overheardBy = (mallory: Page): Promise<Overheard> => mallory.evaluate(() => overheard)

describe('a malicious edge', () => {
  it('lets two pages connect directly when it does not attack', async () => {
    const room = newRoom()
    const mallory = await openAccomplice(browser, edge, room)
    const [alice, bob] = await pair(room)
    await areLinked(alice, bob, 'direct')
    expect((await dropsOf(alice, bob)).mac).toBeUndefined()
    expect(await overheardBy(mallory)).toEqual({ opened: {}, messages: [] })
  })

  it('cannot read anything by diverting WebRTC connections, because clients refuse the diverted connections', async () => {
    const room = newRoom()
    const mallory = await openAccomplice(browser, edge, room)
    await order(edge, room, { do: 'divert' })
    const [alice, bob] = await pair(room)
    await Promise.all([alice.sends('met', { to: bob }), bob.sends('met', { to: alice })])
    await Promise.all([talks(alice, bob), talks(bob, alice)])

    // Clients retry a failed connection, so we wait until each has made two attempts.
    const opened = async (peer: PageClient) => (await overheardBy(mallory)).opened[peer.id] ?? 0
    const fellForIt = async () =>
      (await vias(alice)).includes('direct') || (await vias(bob)).includes('direct')
    const seen = async () =>
      (await fellForIt()) || ((await opened(alice)) >= 2 && (await opened(bob)) >= 2)
    await expect.poll(seen, { timeout: 60_000 }).toBe(true)
    expect(await fellForIt()).toBe(false)
    await expect.poll(async () => (await dropsOf(alice, bob)).mac ?? 0).toBeGreaterThan(1)

    await Promise.all([receivesNumber(alice, 50), receivesNumber(bob, 50)])

    const [byAlice, byBob] = await Promise.all([stopsTalking(alice), stopsTalking(bob)])
    expect([byAlice.vias, byBob.vias]).toEqual([['relay'], ['relay']])
    await heardOnce(alice, byBob.said)
    await heardOnce(bob, byAlice.said)
    await expect.poll(() => unreliableHeard(alice)).toBe(byBob.said)
    await expect.poll(() => unreliableHeard(bob)).toBe(byAlice.said)

    for (const { via } of [...(await alice.received()), ...(await bob.received())]) {
      expect(via).toBe('relay')
    }

    const { messages } = await overheardBy(mallory)
    expect(messages.some((message) => message.startsWith('WPH1'))).toBe(true)
    expect(messages.filter((message) => message.includes('nobody'))).toEqual([])
  })
})

describe('a malicious relay', () => {
  const relayOnly = true

  it.each([
    ['repeats messages', 'double', 'replayed'],
    ['reorders messages', 'swap', undefined],
  ] as const)(
    'that %s cannot prevent them from arriving once and in order',
    async (_, lie, drop) => {
      const room = newRoom()
      const [alice, bob] = await pair(room, relayOnly)
      await Promise.all([talks(alice, bob), talks(bob, alice)])
      await Promise.all([receivesNumber(alice, 10), receivesNumber(bob, 10)])
      await order(edge, room, { do: lie })
      await Promise.all([receivesNumber(alice, 40), receivesNumber(bob, 40)])
      await order(edge, room, { do: 'nothing' })
      await Promise.all([receivesNumber(alice, 50), receivesNumber(bob, 50)])
      const [byAlice, byBob] = await Promise.all([stopsTalking(alice), stopsTalking(bob)])
      await heardOnce(alice, byBob.said)
      await heardOnce(bob, byAlice.said)
      await unreliableHeard(alice)
      await unreliableHeard(bob)

      if (drop !== undefined) {
        expect((await dropsOf(alice, bob))[drop]).toBeGreaterThan(10)
      }
    },
  )

  it('can deliver messages to the wrong member, but that member cannot read them', async () => {
    const room = newRoom()
    const [alice, bob] = await pair(room, relayOnly)
    const carol = await PageClient.open(browser)
    await carol.joins(edge.url, room, { relayOnly })
    await Promise.all([alice, bob, carol].map((peer) => peer.sends('met')))
    await order(edge, room, { do: 'misdeliver', for: bob.id, to: carol.id })
    await talks(alice, bob)
    await receivesNumber(bob, 50)
    expect((await dropsOf(carol)).unopened).toBeGreaterThan(10)
    await order(edge, room, { do: 'nothing' })
    await carol.sends('still here', { to: alice })
    const { said } = await stopsTalking(alice)
    await heardOnce(bob, said)
    expect((await carol.messages()).join()).not.toContain(SECRET)
  })

  it.each(['alice', 'bob'] as const)(
    'cannot cause acknowledged messages to be lost by falsely announcing to %s that the other peer has a new tab',
    async (who) => {
      const room = newRoom()
      const [alice, bob] = await pair(room, relayOnly)
      await Promise.all([talks(alice, bob), talks(bob, alice)])
      await Promise.all([receivesNumber(alice, 10), receivesNumber(bob, 10)])
      const [recipient, other] = who === 'alice' ? [alice, bob] : [bob, alice]
      await order(edge, room, { do: 'restart', who: other.id, recipient: recipient.id })

      // The handshake with the fake tab fails, because the real peer has a different session.
      await expect.poll(async () => (await dropsOf(recipient)).unopened ?? 0).toBeGreaterThan(1)
      await order(edge, room, { do: 'nothing' })
      const said = await other.page.evaluate(
        () => (globalThis as unknown as { talk: Talk }).talk.said,
      )
      await Promise.all([receivesNumber(alice, said + 20), receivesNumber(bob, said + 20)])

      // Messages to the fake tab may fail. All others have arrived once and in order.
      const [byAlice, byBob] = await Promise.all([acknowledgedBy(alice), acknowledgedBy(bob)])
      for (const [peer, acknowledged] of [
        [alice, byBob],
        [bob, byAlice],
      ] as const) {
        const messages = (await numbersReceived(peer)).filter((n) => acknowledged.includes(n))
        expect(messages).toEqual(acknowledged)
        await unreliableHeard(peer)
      }
    },
  )

  it('cannot get a message delivered by announcing a member under another peer’s id', async () => {
    const room = newRoom()
    const [alice, bob, carol] = await Promise.all([1, 2, 3].map(() => PageClient.open(browser)))
    if (alice === undefined || bob === undefined || carol === undefined) {
      throw new Error('three pages should have been opened')
    }

    // Bob is in another room.
    await bob.joins(edge.url, newRoom(), { relayOnly })
    await carol.joins(edge.url, room, { relayOnly })
    await order(edge, room, { do: 'rename', who: carol.id, as: bob.id })
    await alice.joins(edge.url, room, { relayOnly })
    await alice.sees(bob)
    await carol.sees(alice)
    const failing = (from: PageClient, to: PageClient) =>
      from.sends(`${SECRET} 0`, { to, timeoutMs: 9_000 }).then(
        () => 'delivered',
        (error: Error) => /timeout|acknowledged/.exec(error.message)?.[0] ?? error.message,
      )

    const outcomes = await Promise.all([failing(alice, bob), failing(carol, alice)])
    expect(outcomes).not.toContain('delivered')
    expect([
      ...(await alice.received()),
      ...(await bob.received()),
      ...(await carol.received()),
    ]).toEqual([])

    const drops = await dropsOf(alice, carol)
    expect((drops['wrong-peer'] ?? 0) + (drops.unopened ?? 0)).toBeGreaterThan(0)
  })
})
