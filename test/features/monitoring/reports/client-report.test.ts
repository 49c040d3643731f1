// Tests the encoding of client reports: decoding reverses encoding, the length is limited, and
// malformed reports are rejected.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  encodeReport,
  pairRank,
  REPORT_RTT_MAX_MS,
  tryDecodeReport,
} from '../../../../protocol/features/monitoring/client-report.ts'
import { REPORT_LINKS_MAX } from '../../../../protocol/features/monitoring/limits.ts'
import { idOf } from '../summaries.ts'

const u32 = fc.integer({ min: 0, max: 0xffff_ffff })
const link = fc.record({
  address: u32,
  direct: fc.boolean(),
  roundTripMs: fc.option(fc.integer({ min: 0, max: REPORT_RTT_MAX_MS }), { nil: undefined }),
  jitterMs: fc.constantFrom(undefined, 0, 12),
  loss: fc.constantFrom(undefined, 0, 0.005, 1),
  bandwidthKbps: fc.constantFrom(undefined, 1, 9_000_000),
  reliability: fc.constantFrom(undefined, 0, 0.995, 1),
})
const report = fc.record({
  native: fc.boolean(),
  delivered: u32,
  failed: u32,
  links: fc.array(link, { maxLength: REPORT_LINKS_MAX }),
})

describe('client report', () => {
  it('survives a round trip through encoding and decoding', async () => {
    await fc.assert(
      fc.property(report, (said) => {
        expect(tryDecodeReport(encodeReport(said))).toEqual(said)
      }),
    )
  })

  it('takes at most 369 bytes without the client’s counters', () => {
    const full = { address: 1, direct: true, roundTripMs: 1 }
    const said = {
      native: true,
      delivered: 1,
      failed: 1,
      links: Array(REPORT_LINKS_MAX).fill(full),
    }

    expect(encodeReport(said)).toHaveLength(369)
    expect(() => encodeReport({ ...said, links: [...said.links, full] })).toThrow(RangeError)
  })

  it('is rejected if it is truncated, has too many links, or has an unknown flag', () => {
    const bytes = encodeReport({
      native: true,
      delivered: 1,
      failed: 2,
      links: Array(REPORT_LINKS_MAX).fill({ address: 1, direct: false, roundTripMs: undefined }),
    })

    for (let length = 0; length < bytes.length; length++) {
      const whole = length >= 9 && (length - 9) % 15 === 0
      expect(tryDecodeReport(bytes.subarray(0, length)) !== undefined).toBe(whole)
    }

    expect(tryDecodeReport(Uint8Array.of(...bytes, ...bytes.subarray(-15)))).toBe(undefined)
    expect(tryDecodeReport(Uint8Array.of(32, ...bytes.subarray(1)))).toBe(undefined)
  })

  it('never throws when random bytes are decoded', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 300 }), (rest) => {
        tryDecodeReport(rest)
      }),
    )
  })

  it('clamps numbers that are too large', () => {
    const said = {
      native: false,
      delivered: 2 ** 40,
      failed: 0,
      links: [{ address: 1, direct: false, roundTripMs: 1e9 }],
    }

    expect(tryDecodeReport(encodeReport(said))).toMatchObject({
      delivered: 0xffff_ffff,
      links: [{ roundTripMs: REPORT_RTT_MAX_MS }],
    })
  })
})

describe('a client with more links than fit in a report', () => {
  it('selects mostly the same links as the peers at the other end of them', () => {
    const peers = Array.from({ length: 100 }, (_, number) => idOf(number))
    const chosen = peers.map((own, self) => {
      const others = peers.map((_, at) => at).filter((at) => at !== self)
      const rank = (at: number) => pairRank(own, peers[at] as Uint8Array)
      return new Set(others.sort((a, b) => rank(a) - rank(b)).slice(0, REPORT_LINKS_MAX))
    })

    const pairs = chosen.flatMap((others, self) =>
      [...others].map((other) => [self, other] as const),
    )
    const agreed = pairs.filter(([self, other]) => chosen[other]?.has(self))

    // If each end chose its links at random, both ends would select only 24 of every 99 reported
    // links.
    expect(agreed.length / pairs.length).toBeGreaterThan(0.75)
  })
})
