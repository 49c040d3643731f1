// Tests the peer exchange machine against peers that lie and peers that flood it.

import { describe, expect, it } from 'vitest'
import { REFERRED_EDGES_STORED_MAX } from '../../../protocol/core/failover/limits.ts'
import {
  PEX_AGAIN_MS,
  PEX_ANSWER_MS,
} from '../../../protocol/experimental/peer-exchange/contact.ts'
import { PEX_EDGES_PER_REFERRER_MAX } from '../../../protocol/experimental/peer-exchange/edge-table.ts'
import { encodePex } from '../../../protocol/experimental/peer-exchange/frames.ts'
import { PEX_EVERY_MS } from '../../../protocol/experimental/peer-exchange/machine.ts'
import {
  PEX_PEERS_MAX,
  PEX_PEERS_PER_REFERRER_MAX,
} from '../../../protocol/experimental/peer-exchange/peer-table.ts'
import { announcement, type FakeAnnouncement, HOUR_MS, named, Scenario } from './neighbours.ts'

/**
 * Makes the referrer answer successive requests with as many records as fit, until it has sent all
 * the given records.
 */
function sendAllRecords(
  scenario: Scenario,
  referrer: string,
  announced: readonly FakeAnnouncement[],
): void {
  for (let at = 0; at < announced.length; at += 8) {
    scenario.advance(PEX_AGAIN_MS)
    scenario.dispatch({ kind: 'queryNow' })
    expect(scenario.answerFrom(referrer, { records: announced.slice(at, at + 8) })).toBe(true)
  }
}

describe('peer exchange with a dishonest peer', () => {
  it('drops everything from a peer that sends a forged record, and never queries that peer again', () => {
    const scenario = new Scenario()
    scenario.link('liar', 'honest')
    scenario.answerFrom('honest', { edges: ['https://good/'], records: [{ peer: 'x' }] })
    scenario.answerFrom('liar', {
      edges: ['https://bad/', 'https://good/'],
      records: [{ peer: 'y' }, { peer: 'z', isForged: true }, ...named(6, 'more')],
    })
    expect(scenario.drops).toEqual(['unverified'])
    expect(scenario.verified).toBe(3) // The records after the forged one are not verified.
    expect(scenario.peers).toEqual(['x'])
    expect(scenario.edges).toEqual([
      { url: 'https://good/', referrers: ['honest'], referredAtMs: 0 },
    ])
    scenario.advance(2 * PEX_EVERY_MS)
    scenario.dispatch({ kind: 'unlinked', peer: 'liar' })
    scenario.link('liar')
    scenario.dispatch({ kind: 'queryNow' })
    expect(scenario.asked.filter((peer) => peer === 'liar')).toEqual(['liar'])
  })

  it('ignores a second answer if the first turns out to be forged', () => {
    const scenario = new Scenario()
    scenario.link('liar')
    const token = scenario.lastRequestTo('liar')?.token ?? 0
    const records = [announcement({ peer: 'x', isForged: true })]
    const bytes = encodePex({ kind: 'answer', token, edges: [], records })
    const [verify] = scenario.machine.receive(
      { kind: 'message', peer: 'liar', bytes },
      scenario.nowMs,
    )
    expect(scenario.machine.isSettled).toBe(false)

    // Records are verified one at a time. A result that does not belong to the current verification
    // task is ignored.
    scenario.dispatch({ kind: 'sampleReceived', records: [announcement({ peer: 'honest' })] })
    scenario.dispatch({ kind: 'verified', task: 0, result: 'invalid' })
    expect([scenario.verified, scenario.drops]).toEqual([0, []])
    scenario.advance(PEX_AGAIN_MS)
    scenario.dispatch({ kind: 'queryNow' })
    expect([verify?.kind, scenario.asked]).toEqual(['verify', ['liar', 'liar']])
    scenario.dispatch({ kind: 'verified', task: 1, result: 'invalid' })
    expect(scenario.machine.isSettled).toBe(true)
    const before = scenario.edges
    scenario.answerFrom('liar', { edges: ['https://bad/'], records: [{ peer: 'y' }] })
    expect([scenario.drops, scenario.peers]).toEqual([['unverified', 'unexpected'], ['honest']])

    // The peer had recommended no edge, so the list does not change.
    expect(scenario.edges).toBe(before)
  })

  it('drops expired records, and still trusts their sender', () => {
    const scenario = new Scenario()
    scenario.nowMs = HOUR_MS
    scenario.link('a')
    scenario.answerFrom('a', {
      records: [
        { peer: 'x', expiresAtMs: 1 },
        { peer: 'y', expiresAtMs: 2 * HOUR_MS },
      ],
    })

    expect([scenario.drops, scenario.peers]).toEqual([['expired'], ['y']])
  })

  it('limits the number of records that it stores from one peer, and retains the records from other peers', () => {
    const scenario = new Scenario()
    scenario.link('liar', 'a', 'b', 'c')
    const [honest, long] = [['a', 'b', 'c'], { expiresAtMs: 9 * HOUR_MS }]
    for (const peer of honest) {
      scenario.answerFrom(peer, {
        edges: [`https://${peer}/`],
        records: named(4, `of ${peer}`, long),
      })
    }

    sendAllRecords(scenario, 'liar', named(1_000, 'made up', long))
    const madeUp = scenario.peers.filter((peer) => peer.startsWith('made up'))
    expect(madeUp.length).toBe(PEX_PEERS_PER_REFERRER_MAX)
    expect(scenario.peers.length).toBe(PEX_PEERS_PER_REFERRER_MAX + 12)
    const sample = scenario.machine
      .sample(8, scenario.nowMs)
      .filter(({ peer }) => peer.startsWith('made up'))
    expect(sample.length).toBe(2)
  })

  it('evicts records from the peers that sent the most when its table is full', () => {
    const scenario = new Scenario()
    const long = { expiresAtMs: 9 * HOUR_MS }
    const greedy = ['a', 'b', 'c', 'd', 'e']
    scenario.link('modest', ...greedy, 'late')
    const tells = (referrer: string, count: number) => {
      scenario.advance(PEX_AGAIN_MS)

      for (let n = 0; n < 2; n++) {
        scenario.dispatch({ kind: 'queryNow' })
      }

      scenario.answerFrom(referrer, {
        records: named(count, `${referrer} ${scenario.nowMs}`, long),
      })
    }

    tells('modest', 4)

    for (const referrer of greedy) {
      for (const count of [8, 4]) {
        tells(referrer, count)
      }
    }

    expect(scenario.peers.length).toBe(PEX_PEERS_MAX)

    for (let n = 0; n < 2; n++) {
      tells('late', 4)
    }

    const of = (referrer: string) =>
      scenario.peers.filter((peer) => peer.startsWith(referrer)).length
    expect([of('modest'), of('late'), scenario.peers.length]).toEqual([4, 8, PEX_PEERS_MAX])
  })

  it('stores at most three edges from one peer, and ranks them below edges that two peers recommended', () => {
    const scenario = new Scenario()
    scenario.link('liar', 'a', 'b')

    for (const peer of ['a', 'b']) {
      scenario.answerFrom(peer, { edges: ['https://good/'] })
    }

    scenario.answerFrom('liar', { edges: [1, 2, 3, 4].map((i) => `https://bad-${i}/`) })
    expect(scenario.edges[0]?.url).toBe('https://good/')
    expect(scenario.edges.length).toBe(1 + PEX_EDGES_PER_REFERRER_MAX)
  })

  it('stays within its limits when 60 peers lie', () => {
    const scenario = new Scenario()
    scenario.link('a', 'b')

    for (const peer of ['a', 'b']) {
      scenario.answerFrom(peer, { edges: ['https://good/'], records: named(6, `of ${peer}`) })
    }

    for (let i = 0; i < 60; i++) {
      scenario.advance(PEX_AGAIN_MS)
      scenario.link(`liar ${i}`)
      scenario.dispatch({ kind: 'queryNow' })
      const edges = [1, 2, 3, 4].map((j) => `https://bad-${i}-${j}/`)
      scenario.answerFrom(`liar ${i}`, {
        edges,
        records: named(8, `of liar ${i}`, { expiresAtMs: 9 * HOUR_MS }),
      })
    }

    expect(scenario.peers.length).toBeLessThanOrEqual(PEX_PEERS_MAX)
    expect(scenario.edges.length).toBeLessThanOrEqual(REFERRED_EDGES_STORED_MAX)
    expect(scenario.edges[0]?.url).toBe('https://good/')
  })
})

describe('peer exchange under a flood', () => {
  it('does not verify answers that it did not request', () => {
    const scenario = new Scenario()
    scenario.link('a')
    const token = (scenario.lastRequestTo('a')?.token ?? 0) ^ 1
    const records = named(8, 'x').map(announcement)

    for (let i = 0; i < 1_000; i++) {
      scenario.receiveFrame('a', { kind: 'answer', token, edges: ['https://bad/'], records })
    }

    expect([scenario.verified, scenario.edges, new Set(scenario.drops)]).toEqual([
      0,
      [],
      new Set(['unexpected']),
    ])

    scenario.answerFrom('a', { records: [{ peer: 'x' }] })
    // Only the first answer to a request counts.
    scenario.answerFrom('a', { records: [{ peer: 'y' }] })
    expect([scenario.peers, scenario.verified]).toEqual([['x'], 1])
    scenario.dispatch({ kind: 'queryNow' })
    scenario.advance(PEX_ANSWER_MS)
    expect(scenario.answerFrom('a', { records: [{ peer: 'late' }] })).toBe(true)
    expect(scenario.verified).toBe(1)
  })

  it('drops a late answer, but still accepts a timely answer from another peer', () => {
    const scenario = new Scenario()
    scenario.link('a')
    scenario.advance(PEX_ANSWER_MS / 2)
    scenario.link('b')
    scenario.advance(PEX_ANSWER_MS / 2)

    for (const peer of ['a', 'b']) {
      scenario.answerFrom(peer, { records: [{ peer: `of ${peer}` }] })
    }

    expect([scenario.peers, scenario.drops]).toEqual([['of b'], ['unexpected']])
  })

  it('rate-limits its answers to a peer, even across reconnects', () => {
    const scenario = new Scenario()
    scenario.link('a')

    for (let i = 0; i < 1_000; i++) {
      scenario.dispatch({ kind: 'unlinked', peer: 'a' })
      scenario.link('a')
      scenario.requestFrom('a')
    }

    expect(scenario.sent.filter(({ frame }) => frame.kind === 'answer').length).toBe(4)
    expect(scenario.drops.filter((reason) => reason === 'rate-limited').length).toBe(996)
    scenario.advance(30_000)
    expect(scenario.requestFrom('a')).toEqual([])
  })

  it('counts a drop for each message that is malformed or comes from an unknown peer', () => {
    const scenario = new Scenario()
    scenario.link('a')
    scenario.receiveFrame('stranger', { kind: 'request', token: 1, known: [] })
    scenario.dispatch({ kind: 'message', peer: 'a', bytes: new Uint8Array(100_000) })
    scenario.dispatch({ kind: 'unlinked', peer: 'a' })
    scenario.receiveFrame('a', { kind: 'request', token: 1, known: [] })
    expect(scenario.drops).toEqual(['unknown-peer', 'malformed', 'unknown-peer'])
  })
})
