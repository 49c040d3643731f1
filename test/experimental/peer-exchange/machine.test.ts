// Tests which peers the peer exchange machine queries and when, what it answers, and what it
// stores.

import { describe, expect, it } from 'vitest'
import { REFERRED_EDGE_RETENTION_MS } from '../../../protocol/core/failover/limits.ts'
import {
  PEX_AGAIN_MS,
  PEX_ANSWER_MS,
} from '../../../protocol/experimental/peer-exchange/contact.ts'
import {
  PEX_EVERY_MS,
  PEX_LINKS_MAX,
} from '../../../protocol/experimental/peer-exchange/machine.ts'
import { announcement, HOUR_MS, named, Scenario, verifyFake } from './neighbours.ts'

describe('peer exchange sending requests', () => {
  it('queries the first four peers, and then one more peer every 15 minutes', () => {
    const scenario = new Scenario()
    scenario.link('a', 'b', 'c', 'd', 'e', 'f')
    expect(scenario.asked).toEqual(['a', 'b', 'c', 'd'])
    scenario.link('a', 'b') // These peers are already linked, so this simulates a change of path.
    expect(scenario.asked.length).toBe(4)
    scenario.advance(3 * PEX_EVERY_MS)
    expect(scenario.asked.slice(4, 6).sort()).toEqual(['e', 'f'])
    expect(scenario.asked.length).toBeLessThanOrEqual(8)
    const before = scenario.asked.length
    scenario.advance(PEX_AGAIN_MS)
    scenario.dispatch({ kind: 'queryNow' })
    expect(scenario.asked.length).toBe(before + 4)
  })

  it('lets a relayed peer of a large room wait for its regular turn', () => {
    const scenario = new Scenario()
    scenario.dispatch({ kind: 'linked', peer: 'a', isInCrowd: true })
    expect(scenario.asked).toEqual([])

    scenario.advance(1.25 * PEX_EVERY_MS)
    expect(scenario.asked).toEqual(['a'])
  })

  it('keeps to its schedule even while new links keep opening', () => {
    const scenario = new Scenario()
    scenario.link('a', 'a', 'b', 'c', 'd')
    expect(scenario.asked).toEqual(['a', 'b', 'c', 'd'])

    for (let minute = 0; minute < 20; minute++) {
      scenario.advance(60_000)
      scenario.link('e')
    }

    expect(scenario.asked.length).toBeGreaterThan(4)
  })

  it('tracks a limited number of links, and accepts a new link when another closes', () => {
    const scenario = new Scenario()
    scenario.link(...Array.from({ length: PEX_LINKS_MAX }, (_, i) => `peer ${i}`), 'late')
    expect(scenario.requestFrom('late')).toBe(undefined)
    scenario.dispatch({ kind: 'unlinked', peer: 'peer 7' })
    scenario.link('late')
    expect([
      scenario.requestFrom('late'),
      scenario.requestFrom('peer 7'),
      scenario.requestFrom('peer 8'),
    ]).toEqual([[], undefined, []])
  })

  it('waits before querying a peer again, and never queries a peer without a link', () => {
    const scenario = new Scenario()
    scenario.link('a', 'b')
    scenario.dispatch({ kind: 'unlinked', peer: 'b' })
    scenario.answerFrom('a', {})
    expect(scenario.machine.isSettled).toBe(true)
    scenario.dispatch({ kind: 'queryNow' })
    expect(scenario.asked).toEqual(['a', 'b'])
    scenario.advance(PEX_AGAIN_MS)
    scenario.dispatch({ kind: 'queryNow' })
    expect(scenario.asked).toEqual(['a', 'b', 'a'])
    expect(scenario.machine.isSettled).toBe(false)
    scenario.advance(PEX_ANSWER_MS)
    expect(scenario.machine.isSettled).toBe(true)
  })

  it('stops sending requests when all links have closed', () => {
    const scenario = new Scenario()
    scenario.link('a', 'b')
    scenario.dispatch({ kind: 'unlinked', peer: 'b' })
    scenario.advance(2 * PEX_EVERY_MS)
    expect(scenario.asked.slice(0, 3)).toEqual(['a', 'b', 'a'])
    scenario.dispatch({ kind: 'unlinked', peer: 'a' })
    scenario.advance(2 * PEX_EVERY_MS)
    expect(scenario.machine.wakeAtMs).toBeUndefined()
  })
})

describe('peer exchange answering requests', () => {
  it('answers with its own announcement first, and omits announcements that the requester already has', () => {
    const own = {
      ...(verifyFake(announcement({ peer: 'self' }), 0) as {
        bytes: Uint8Array
        digest: Uint8Array
      }),
    }

    const scenario = new Scenario({ ownAnnouncement: () => own })
    scenario.link('a', 'b')
    scenario.answerFrom('a', { records: [{ peer: 'b' }, { peer: 'x' }, { peer: 'self' }] })
    expect(scenario.requestFrom('b')).toEqual([{ peer: 'self' }, { peer: 'x' }])
    expect(scenario.requestFrom('a')).toEqual([{ peer: 'self' }])
    expect(scenario.requestFrom('b', [own.digest.subarray(0, 8)])).toEqual([{ peer: 'x' }])
    const x = verifyFake(announcement({ peer: 'x' }), 0) as { digest: Uint8Array }
    expect(scenario.requestFrom('b', [x.digest.subarray(0, 8)])).toEqual([{ peer: 'self' }])
    expect(scenario.peers.toSorted()).toEqual(['b', 'x'])
  })

  it('limits the length of an answer, and discards all records from the edge if one of them is forged', () => {
    const scenario = new Scenario({
      ownAnnouncement: () => verifyFake(announcement({ peer: 'self' }), 0) as never,
    })
    scenario.link('a', 'b')
    scenario.dispatch({
      kind: 'sampleReceived',
      records: named(9, 'of the edge').map(announcement),
    })
    expect([scenario.peers.length, scenario.requestFrom('a')?.length]).toEqual([9, 8])
    scenario.dispatch({
      kind: 'sampleReceived',
      records: [announcement({ peer: 'x', isForged: true })],
    })
    expect(scenario.peers).toEqual([])
  })

  it('recommends only its own edge, not those that peers recommended', () => {
    const scenario = new Scenario()
    scenario.link('a', 'b')
    scenario.answerFrom('a', { edges: ['https://rumour/'] })
    scenario.requestFrom('b')
    const answer = scenario.sent.at(-1)?.frame
    expect(answer?.kind === 'answer' && answer.edges).toEqual(['https://own/'])
  })

  it('answers with the newest record of each peer, and omits expired records', () => {
    const scenario = new Scenario()
    scenario.link('a', 'b')
    scenario.answerFrom('a', { records: [{ peer: 'x', sequence: 2, region: 'new' }] })
    scenario.answerFrom('b', {
      records: [
        { peer: 'x', sequence: 1, region: 'old' },
        { peer: 'y', expiresAtMs: 120_000 },
      ],
    })

    expect(scenario.requestFrom('a')).toEqual([{ peer: 'y', expiresAtMs: 120_000 }])
    expect(
      scenario.machine.sample(9, scenario.nowMs).find(({ peer }) => peer === 'x')?.region,
    ).toBe('new')
    scenario.advance(61_000) // Records that expire within a minute are not sent.
    expect(scenario.requestFrom('a')).toEqual([])
    scenario.advance(HOUR_MS)
    expect(scenario.peers).toEqual([])
    scenario.advance(HOUR_MS) // Requests do not list expired records as known.
    expect([scenario.lastRequestTo('a')?.known, scenario.lastRequestTo('b')?.known]).toEqual([
      [],
      [],
    ])
  })

  it('attributes a record to the peer that sent it first, even after an update', () => {
    const scenario = new Scenario()
    scenario.link('a', 'b')
    scenario.answerFrom('a', { records: [{ peer: 'x', sequence: 1, region: 'old' }] })
    scenario.answerFrom('b', {
      records: [{ peer: 'x', sequence: 2, region: 'new' }, { peer: 'y' }],
    })
    expect(scenario.machine.sample(9, 0).find(({ peer }) => peer === 'x')?.region).toBe('new')
    scenario.advance(PEX_AGAIN_MS)
    scenario.dispatch({ kind: 'queryNow' })
    expect(scenario.lastRequestTo('a')?.known.length).toBe(2)
    scenario.answerFrom('b', { records: [{ peer: 'z', isForged: true }] })
    expect(scenario.peers).toEqual(['x'])
  })

  it('samples peers at random, but always includes a region that only one peer has', () => {
    const sampled = (seed: number) => {
      const scenario = new Scenario({}, seed)
      scenario.link('a')
      scenario.answerFrom('a', {
        records: [...named(7, 'near', { region: 'weur' }), { peer: 'far', region: 'oc' }],
      })

      return scenario.machine.sample(2, 0).map(({ peer }) => peer)
    }

    const samples = Array.from({ length: 9 }, (_, seed) => sampled(seed))
    expect(samples.every((peers) => peers.includes('far'))).toBe(true)
    expect(new Set(samples.flat()).size).toBeGreaterThan(3)
  })

  it('samples peers from several regions and referrers', () => {
    const scenario = new Scenario()
    scenario.link('a', 'b', 'c', 'd')
    scenario.answerFrom('a', { records: named(8, 'of a', { region: 'weur' }) })
    scenario.answerFrom('b', { records: [{ peer: 'of b', region: 'weur' }] })
    scenario.answerFrom('c', { records: [{ peer: 'of c', region: 'apac' }] })
    const sample = scenario.machine.sample(3, scenario.nowMs).map(({ peer }) => peer.slice(0, 4))
    expect(sample.toSorted()).toEqual(['of a', 'of b', 'of c'])
  })
})

describe('peer exchange tracking edges', () => {
  /** Starts a new round of requests. The peer answers with these edges. */
  const tells = (scenario: Scenario, referrer: string, ...names: readonly string[]) => {
    scenario.advance(PEX_AGAIN_MS)

    for (let n = 0; n < 2; n++) {
      scenario.dispatch({ kind: 'queryNow' })
    }

    scenario.answerFrom(referrer, { edges: names.map((name) => `https://${name}/`) })
  }

  const known = (scenario: Scenario) =>
    scenario.edges.map(({ url, referrers }) => [url.slice(8, -1), referrers.join('')])

  it('forgets an edge that no peer has recommended for a month', () => {
    const scenario = new Scenario()
    scenario.link('a', 'b')
    tells(scenario, 'a', 'one', 'two', 'three')
    scenario.nowMs += REFERRED_EDGE_RETENTION_MS / 2
    tells(scenario, 'a', 'one')
    tells(scenario, 'b', 'two')
    scenario.nowMs += REFERRED_EDGE_RETENTION_MS / 2
    tells(scenario, 'b', 'four')
    expect(known(scenario)).toEqual([
      ['two', 'ab'],
      ['one', 'a'],
      ['four', 'b'],
    ])
  })

  it('does not count edges that many peers recommended towards the limit on edges per referrer', () => {
    const scenario = new Scenario()
    scenario.link('a', 'b', 'c', 'd', 'e')

    for (const referrer of ['a', 'b', 'c', 'd']) {
      tells(scenario, referrer, 'good')
    }

    tells(scenario, 'e', 'one', 'two', 'three', 'good')
    expect(known(scenario)).toEqual([
      ['good', 'abcd'],
      ['one', 'e'],
      ['two', 'e'],
      ['three', 'e'],
    ])

    tells(scenario, 'e', 'four')
    expect(known(scenario).slice(1)).toEqual([
      ['two', 'e'],
      ['three', 'e'],
      ['four', 'e'],
    ])
  })

  it('ranks edges by the number of peers that recommended them, and ignores invalid URLs and its own edge', () => {
    const scenario = new Scenario()
    scenario.link('a', 'b', 'c')
    scenario.answerFrom('a', { edges: ['https://one/', 'https://own/', 'ftp://none'] })
    scenario.answerFrom('b', { edges: ['https://two/'] })
    scenario.answerFrom('c', { edges: ['https://two/'] })
    expect(scenario.edges).toEqual([
      { url: 'https://two/', referrers: ['b', 'c'], referredAtMs: 0 },
      { url: 'https://one/', referrers: ['a'], referredAtMs: 0 },
    ])
  })

  it('restores stored edges that are less than a month old', () => {
    const edges = [
      { url: 'https://one/', referrers: ['a'], referredAtMs: 0 },
      { url: 'https://two/', referrers: ['a'], referredAtMs: 1_000 },
    ]
    const scenario = new Scenario()
    scenario.nowMs = REFERRED_EDGE_RETENTION_MS + 500
    scenario.dispatch({ kind: 'edgesRestored', edges })
    scenario.link('b')
    scenario.answerFrom('b', { edges: ['https://two/'] })
    expect(scenario.edges.map(({ url, referrers }) => [url, referrers])).toEqual([
      ['https://two/', ['a', 'b']],
    ])
  })
})
