// Tests the address lists and the attack detector.

import { BlockList } from 'node:net'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  type AddressList,
  isAddressAllowed,
  parseAddressList,
} from '../../../../protocol/core/edge/settings/filter-lists.ts'
import {
  AttackDetector,
  type Pattern,
} from '../../../../protocol/features/admin/protection/attack-detector.ts'

const allows = (list: string, address: string | undefined) =>
  isAddressAllowed(parseAddressList(list) as AddressList, address)

describe('an address list', () => {
  it('agrees with Node about the boundaries of random address ranges', async () => {
    const textOf = (address: bigint, bits: number) =>
      bits === 32
        ? [24n, 16n, 8n, 0n].map((shift) => (address >> shift) & 255n).join('.')
        : address
            .toString(16)
            .padStart(32, '0')
            .replace(/(.{4})(?=.)/g, '$1:')

    const cases = fc.tuple(
      fc.constantFrom(32, 128),
      fc.bigInt(0n, 2n ** 128n - 1n),
      fc.nat(),
      fc.nat(),
    )

    await fc.assert(
      fc.property(cases, ([bits, random, length, flipped]) => {
        const first = BigInt.asUintN(bits, random)
        const [start, other] = [first, first ^ (1n << BigInt(flipped % bits))].map((each) =>
          textOf(each, bits),
        ) as [string, string]
        const [list, family] = [new BlockList(), bits === 32 ? 'ipv4' : 'ipv6'] as const
        list.addSubnet(start, length % (bits + 1), family)
        expect(allows(`${start}/${length % (bits + 1)}`, other)).toBe(list.check(other, family))
      }),
    )
  })

  it('parses every notation of an address', () => {
    expect(allows('!192.0.2.0/24', '::FFFF:192.0.2.7')).toBe(false)
    expect(allows('!192.0.2.0/24', '::ffff:c000:207')).toBe(false)
    expect(allows('2001:db8::1', '2001:DB8:0:0:0:0:0:0001')).toBe(true)
    expect(allows('0.0.0.0/0', '2001:db8::1')).toBe(false)
  })

  it('refuses a caller whose address is unknown if it is an allow-list, but not if it is a deny-list', () => {
    expect([allows('::/0', undefined), allows('!::/0', undefined), allows('', undefined)]).toEqual([
      false,
      true,
      true,
    ])
  })

  it.each([
    '1.2.3',
    '1.2.3.256',
    '1.2.3.4/33',
    '::1/129',
    '1::2::3',
    '1.2.3.4/',
    '1.2.3.4,!1.2.3.5',
    '01.2.3.4',
    '1:2:3:4::5:6:7:8',
  ])('rejects %s', (text) => expect(parseAddressList(text)).toBe(undefined))
})

describe('the attack detector', () => {
  const PATTERN = { client: 'bot', route: '/v1/passes' }

  /** Sends a request every 10 ms. Returns true if the requests were detected as an attack. */
  function send(
    detector: AttackDetector,
    fromMs: number,
    untilMs: number,
    servedEvery = 0,
    pattern: Pattern = PATTERN,
  ) {
    let isAttack = false
    for (let atMs = fromMs; atMs < untilMs; atMs += 10) {
      if (
        detector.count(
          { pattern, isRefused: (atMs / 10) % servedEvery !== 0, source: `${atMs}` },
          500,
          atMs,
        )
      ) {
        isAttack = true
      }
    }

    return isAttack
  }

  it('detects an attack when 500 requests arrive within one time window and 90% of them are refused', () => {
    expect(send(new AttackDetector(), 0, 4_990)).toBe(false)
    expect(send(new AttackDetector(), 0, 5_000)).toBe(true)
    expect(send(new AttackDetector(), 0, 60_000, 8)).toBe(false)
    expect(send(new AttackDetector(), 0, 5_000, 10)).toBe(true)
  })

  it('requires proof of work from attackers for 60 s, and then blocks them for ten minutes', () => {
    const detector = new AttackDetector()
    send(detector, 0, 64_000)
    expect([detector.isAttacker('bot', 64_000), detector.isAttacker('user', 64_000)]).toEqual([
      true,
      false,
    ])
    expect(detector.blockedForMs(PATTERN, 64_000)).toBe(0)
    send(detector, 64_000, 100_000)
    expect(detector.blockedForMs(PATTERN, 100_000)).toBe(564_990)
    expect(detector.blockedForMs({ ...PATTERN, route: '/v1/rooms' }, 100_000)).toBe(0)
    expect([detector.blockedForMs(PATTERN, 665_000), detector.isAttacker('bot', 665_000)]).toEqual([
      0,
      false,
    ])
  })

  it.each([
    [17, false],
    [18, true],
  ])(
    'decides whether an attack from %i addresses requires a harder proof of work: %s',
    (addresses, isPriced) => {
      const detector = new AttackDetector()
      const attacks = Array.from({ length: 2_000 }, (_, at) =>
        detector.count({ pattern: PATTERN, isRefused: true, source: `${at % addresses}` }, 500, 0),
      )
      expect([attacks.at(-1) !== undefined, detector.isAttacker('bot', 0)]).toEqual([
        true,
        isPriced,
      ])
    },
  )

  it('does not block a request pattern if the attack stops early', () => {
    const detector = new AttackDetector()
    send(detector, 0, 10_000)
    expect(detector.isAttacker('bot', 40_000)).toBe(false)
    send(detector, 70_000, 80_000)
    expect(detector.blockedForMs(PATTERN, 80_000)).toBe(0)
  })

  it('detects an attack among 10,000 other request patterns, without false positives', () => {
    const detector = new AttackDetector()
    for (let number = 0; number < 10_000; number++) {
      expect(
        detector.count(
          { pattern: { ...PATTERN, client: `${number}` }, isRefused: true, source: `${number}` },
          100,
          0,
        ),
      ).toBe(undefined)

      if (number % 20 === 0) {
        detector.count({ pattern: PATTERN, isRefused: true, source: `${number}` }, 100, 0)
      }
    }

    expect(detector.isAttacker('bot', 0)).toBe(true)
  })
})
