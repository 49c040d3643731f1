// Tests how NAT types are inferred from candidates, and which connection attempts two profiles rule
// out.

import { describe, expect, it } from 'vitest'
import {
  type Candidate,
  type GatheringResult,
  inferNatType,
} from '../../../protocol/core/webrtc/paths/nat.ts'
import {
  fastestServer,
  type Profile,
  parseProfile,
  serversToTime,
  skipReason,
} from '../../../protocol/features/connections/paths/profile.ts'

const host: Candidate = { type: 'host', address: 'a.local', port: 50_000, foundation: '1' }
const mapped = (port: number, foundation = '2', address = '203.0.113.7'): Candidate => ({
  type: 'srflx',
  address,
  port,
  foundation,
})
const gathered = (
  candidates: Candidate[],
  more: Partial<GatheringResult> = {},
): GatheringResult => ({
  candidates: [host, ...candidates],
  finished: true,
  errors: 0,
  servers: 2,
  ...more,
})

describe('the NAT type', () => {
  it.each<[string, GatheringResult, string]>([
    ['two servers that report the same port', gathered([mapped(1)]), 'cone'],
    ['two servers that report different ports', gathered([mapped(1), mapped(2)]), 'symmetric'],
    [
      'two different ports, even though a third server is silent',
      gathered([mapped(1), mapped(2)], { finished: false }),
      'symmetric',
    ],
    ['different ports on two network interfaces', gathered([mapped(1), mapped(2, '3')]), 'cone'],
    [
      'two public addresses for one interface',
      gathered([mapped(1), mapped(2, '2', '198.51.100.1')]),
      'cone',
    ],
    [
      'a response from only one of two servers',
      gathered([mapped(1)], { finished: false }),
      'unknown',
    ],
    ['one response and one error', gathered([mapped(1)], { errors: 1 }), 'unknown'],
    ['a response from the only server', gathered([mapped(1)], { servers: 1 }), 'unknown'],
    ['responses that reveal no new address', gathered([]), 'open'],
    ['no responses', gathered([], { finished: false }), 'udp-blocked'],
    ['errors from all servers', gathered([], { errors: 2 }), 'udp-blocked'],
    ['a browser without any network interface', { ...gathered([]), candidates: [] }, 'udp-blocked'],
    [
      'two IPv4 ports and an IPv6 address',
      gathered([mapped(1), mapped(2), mapped(3, '3', '2001:db8::1')]),
      'unknown',
    ],
    [
      'a browser that has gathered no candidates yet',
      { ...gathered([]), candidates: [], finished: false },
      'unknown',
    ],
    ['an empty server list', gathered([], { servers: 0 }), 'unknown'],
  ])('is inferred from %s', (_, seen, nat) => {
    expect(inferNatType(seen)).toBe(nat)
  })
})

describe('skipping direct attempts', () => {
  const at = (site: string, nat: Profile['nat'], ticket = '64500.x'): Profile => ({
    site,
    nat,
    ticket,
  })

  it.each([
    ['cone', 'cone', undefined],
    ['open', 'symmetric', undefined],
    ['unknown', 'symmetric', undefined],
    ['symmetric', 'symmetric', 'symmetric-nats'],
    ['open', 'udp-blocked', 'udp-blocked'],
    [undefined, 'udp-blocked', 'udp-blocked'],
  ] as const)('NAT types %s and %s give the skip reason %s', (one, other, reason) => {
    expect(skipReason(at('a', one), at('b', other), [])).toBe(reason)
    expect(skipReason(at('b', other), at('a', one), [])).toBe(reason)
  })

  it('peers at the same site always try to connect, and so do peers whose site is unknown', () => {
    expect(skipReason(at('a', 'udp-blocked'), at('a', 'udp-blocked'), [])).toBeUndefined()
    expect(skipReason(at('a', 'udp-blocked'), { nat: 'udp-blocked' }, [])).toBeUndefined()
  })

  it('the edge’s statistics apply only to the same provider and NAT types, and never to two cone NATs', () => {
    const rarelyWorking = ['cone 64501 symmetric', 'cone 64501 cone']
    const reasonFor = (peer: Profile) => skipReason(at('a', 'cone'), peer, rarelyWorking)
    expect(reasonFor(at('b', 'symmetric', '64501.x'))).toBe('rarely-works')
    expect(reasonFor(at('b', 'symmetric', '64502.x'))).toBeUndefined()
    expect(reasonFor(at('b', 'cone', '64501.x'))).toBeUndefined()
  })
})

describe('a network profile', () => {
  it('round-trips through encoding, and invalid fields are dropped', () => {
    const profile = {
      nat: 'cone',
      site: 'abc',
      skip: 'udp-blocked',
      turnMs: { 'a.example': 12 },
    } as const

    expect(parseProfile(JSON.stringify(profile))).toEqual(profile)
    expect(
      parseProfile('{"nat":"x","site":1,"skip":"<b>","turnMs":{"a":"1"},"turnScores":null}'),
    ).toEqual({})
    expect(['', 'null', `"${'x'.repeat(20_000)}"`].map(parseProfile)).toEqual([
      undefined,
      undefined,
      undefined,
    ])
  })
})

describe('choosing a TURN server', () => {
  it('both peers pick the same three servers to measure, from those that both of them know', () => {
    const one = { a: 60, b: 50, c: 50, d: 50, e: 40 }
    const other = { e: 70, d: 50, c: 50, b: 50, a: 45, foreign: 99 }
    expect(serversToTime(one, other)).toEqual(['d', 'a', 'e'])
    expect(serversToTime(other, one)).toEqual(['d', 'a', 'e'])
  })

  it('the server with the smallest combined round trip wins among those that answered both peers', () => {
    expect(fastestServer({ a: 10, b: 60, c: 1 }, { a: 200, b: 60 })).toBe('b')
    expect(fastestServer({ a: 10 }, { b: 10 })).toBeUndefined()
  })
})

describe('Node peers', () => {
  const node = (site: string, nat: Profile['nat']): Profile => ({
    site,
    nat,
    ticket: '1.x',
    isNode: true,
  })

  it.each(['symmetric', 'udp-blocked'] as const)(
    'always try to connect to each other, even if both are %s',
    (nat) => {
      const peer = parseProfile(JSON.stringify(node('b', nat))) ?? {}
      expect(skipReason(node('a', nat), peer, [])).toBeUndefined()
      expect(skipReason(node('a', nat), { site: 'b', nat }, [])).toBeDefined()
    },
  )

  it('do not skip an attempt because it rarely works between browsers', () => {
    const browser: Profile = { site: 'a', nat: 'cone', ticket: '1.x' }
    expect(skipReason(browser, node('b', 'symmetric'), ['cone 1 symmetric'])).toBeUndefined()
  })
})
