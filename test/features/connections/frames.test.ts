// The wire format of connection frames, and the validation in `configure()`.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { applySettings } from '../../../client/features/connections/connections.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import {
  encodeFrame,
  type Frame,
  toEndpointKey,
  tryDecodeFrame,
} from '../../../protocol/features/connections/frames.ts'
import { INTRODUCTIONS_MAX } from '../../../protocol/features/connections/limits.ts'
import {
  type ConnectionSettings,
  DEFAULTS,
} from '../../../protocol/features/connections/settings.ts'
import { cases } from '../../support/cases.ts'

const peer = toEndpointKey({
  id: peerIdText(new Uint8Array(32).fill(1)),
  connectionId: toBase64url(new Uint8Array(16).fill(255)),
})
const bytes = Uint8Array.of(1, 2, 3)
const introduce = (count: number): Frame => ({
  kind: 'topology',
  overlay: 7,
  message: { kind: 'introduce', peers: Array(count).fill(peer) },
})

describe('the connection frame codec', () => {
  it.each<Frame>([
    { kind: 'probe' },
    { kind: 'limit', isLive: true, kbps: Number.POSITIVE_INFINITY },
    { kind: 'limit', isLive: false, kbps: 500 },
    { kind: 'keepOpen', isNeeded: true },
    { kind: 'forward', content: 'record', peer, bytes },
    { kind: 'forwarded', content: 'closed', peer, bytes },
    {
      kind: 'topology',
      overlay: 7,
      message: { kind: 'graft', slot: 'super', isUnderconnected: true },
    },
    introduce(INTRODUCTIONS_MAX),
    { kind: 'data', overlay: 0xffff_ffff, bytes },
  ])('round-trips a $kind frame', (frame) => {
    expect(tryDecodeFrame(encodeFrame(frame))).toEqual(frame)
  })

  it('rejects a frame that has too many introductions or a rate limit of zero', () => {
    expect(tryDecodeFrame(encodeFrame(introduce(INTRODUCTIONS_MAX + 1)))).toBeUndefined()
    expect(tryDecodeFrame(encodeFrame({ kind: 'limit', isLive: false, kbps: 0 }))).toBeUndefined()
  })

  it('accepts only the canonical encoding of a frame', async () => {
    await fc.assert(
      fc.property(
        fc.nat(8),
        fc.uint8Array({ max: 5, maxLength: 60, size: 'max' }),
        (type, rest) => {
          const given = Uint8Array.of(type, ...rest)
          const frame = tryDecodeFrame(given)
          if (frame !== undefined) {
            expect(encodeFrame(frame)).toEqual(given)
          }
        },
      ),
      { numRuns: cases(2_000) },
    )
  })
})

describe('configure', () => {
  it.each([
    [{ degre: 5 }, "unknown option 'degre'. Did you mean 'degree'?"],
    [{ degree: '5' }, 'degree must be a number'],
    [{ idleMs: undefined }, 'idleMs must be a number'],
    [{ uploadKbps: 0 }, 'uploadKbps must be positive, not 0'],
    [{ failMs: Number.POSITIVE_INFINITY }, 'failMs must be finite'],
    [{ degreeHigh: 13 }, 'degreeHigh must be at most 12'],
    [{ degree: 10 }, 'degree (10) must not exceed degreeHigh (8)'],
    [{ pingIntervalMs: 100 }, 'pingIntervalMs must be from 500 to 30000, not 100'],
    [{ pingIntervalMs: 4_000 }, 'suspectMs must exceed pingIntervalMs by at least 1500'],
    [{ queueMessagesMax: 10_001 }, 'queueMessagesMax must be from 100 to 10000'],
    [{ messageTtlMs: 300_001 }, 'messageTtlMs must be from 1000 to 300000'],
    [{ supernodes: ['bob'] }, 'must be an array of peer ids'],
    [{ mode: 'ligt' }, "Did you mean 'light'?"],
  ])('refuses %j', (changes, message) => {
    expect(() => applySettings(DEFAULTS, changes as Partial<ConnectionSettings>)).toThrow(message)
  })

  it('keeps the current value of any setting that is omitted', () => {
    const changes = { degreeHigh: 12, superLinks: 0, forwardKbps: Number.POSITIVE_INFINITY }
    expect(applySettings(DEFAULTS, changes)).toEqual({ ...DEFAULTS, ...changes })
  })
})
