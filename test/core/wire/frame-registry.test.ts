// Checks that no number in the frame registry ever changes its meaning. Entries may be added to
// these lists, but never removed.

import { expect, it } from 'vitest'
import { STREAM_FRAME } from '../../../protocol/core/streams/frames.ts'
import {
  ADDRESS_AT,
  DECLINE,
  FRAME,
  MEMBER_STATE,
  PAYLOAD_AT,
  REFUSAL,
  REJECTION,
} from '../../../protocol/core/wire/frame-registry.ts'
import { describeNumbers } from './number-tables.ts'

/** All frame numbers that were ever used, including removed ones. Never change an existing line. */
const FRAMES_EVER = {
  1: 'batch',
  2: 'refusal',
  16: 'join',
  17: 'welcome',
  18: 'roster',
  19: 'member',
  21: 'metadata',
  22: 'sweep',
  23: 'drained',
  24: 'passWanted',
  25: 'pass',
  26: 'access',
  29: 'swept',
  30: 'awaiting',
  32: 'relay',
  33: 'broadcast',
  37: 'append',
  38: 'appended',
  39: 'logged',
  40: 'probe',
  41: 'pingWanted',
  42: 'nextSweep',
} as const

const CODES_EVER = {
  refusal: {
    1: 'malformed',
    2: 'unexpected',
    3: 'too-large',
    4: 'rate-limited',
    5: 'room-full',
    6: 'superseded',
    7: 'version-mismatch',
    8: 'flooding',
    9: 'vanished',
    10: 'bad-request',
    11: 'edge-busy',
    12: 'internal',
    13: 'slow-reader',
    14: 'pass-malformed',
    15: 'pass-expired',
    16: 'pass-forged',
    17: 'pass-foreign',
    18: 'misconfigured',
    19: 'blacklisted',
    20: 'forbidden',
    21: 'not-allowed',
    22: 'lease-ended',
    23: 'edge-changed',
    24: 'token-expired',
    25: 'identity-replaced',
    26: 'device-removed',
    27: 'identity-foreign',
    30: 'quota',
    31: 'too-many-open',
    32: 'too-many-opened',
  },
  state: { 1: 'connected', 2: 'reconnecting', 3: 'closed', 4: 'timeout', 5: 'revoked' },
  rejection: { 1: 'not-in-room', 2: 'not-allowed', 3: 'invalid', 4: 'overloaded', 5: 'unwanted' },
  decline: { 1: 'relay-only', 2: 'no-webrtc', 3: 'too-many' },
} as const

const TABLES = [
  ['frames', FRAME, FRAMES_EVER],
  ['refusals', REFUSAL, CODES_EVER.refusal],
  ['states of a member', MEMBER_STATE, CODES_EVER.state],
  ['reasons to reject a message', REJECTION, CODES_EVER.rejection],
  ['reasons to decline', DECLINE, CODES_EVER.decline],
] as const

describeNumbers(TABLES)

it('relay and broadcast frames have their address and payload where the room expects them', () => {
  expect([ADDRESS_AT, PAYLOAD_AT]).toEqual([1, 5])
})

it('frame numbers are unique across all tables', () => {
  const numbers = [FRAME, STREAM_FRAME].flatMap((table): number[] => Object.values(table))
  expect(new Set(numbers).size).toBe(numbers.length)
})
