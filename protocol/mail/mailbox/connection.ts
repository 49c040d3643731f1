// The record of a socket to a mailbox, and its rate limits. It is saved as the socket's attachment while the object sleeps. Messages cost
// the same as in a room (protocol/core/room/limits.ts), because waking the object costs the same.

import { GRANT_BYTES } from '../../core/crypto/admission/pass.ts'
import { SIZES } from '../../core/crypto/suite.ts'
import { FULL, type Rate, take } from '../../core/rate-limit/token-bucket.ts'
import { REFUSALS_PER_SECOND, TOKEN_COST } from '../../core/room/limits.ts'
import { Reader, Writer } from '../../core/wire/bytes.ts'
import { FRAME } from '../../core/wire/frame-registry.ts'
import type { SocketRates } from './config.ts'
import { MAILBOX_INVALID_FRAMES_MAX, MAILBOX_REFUSALS_BURST } from './limits.ts'

export interface CallerRecord {
  readonly isOwner: boolean
  /** The origin and network that proof of work is made for, as a hash. */
  readonly audience: Uint8Array
  /** The grant of the owner's pass, which is needed to renew it. Zeros for a sender. */
  readonly grant: Uint8Array
  /** The state that the mailbox machine saved for the owner's socket. It gets it back when the object wakes. */
  state: Uint8Array
  /** Token buckets (token-bucket.ts) for tokens, bytes and refusals. */
  tokensPaidUntilMs: number
  bytesPaidUntilMs: number
  refusalsPaidUntilMs: number
}

export function newCaller(audience: Uint8Array, grant: Uint8Array | undefined): CallerRecord {
  return {
    isOwner: grant !== undefined,
    audience,
    grant: grant ?? new Uint8Array(GRANT_BYTES),
    state: new Uint8Array(),
    tokensPaidUntilMs: FULL,
    bytesPaidUntilMs: FULL,
    refusalsPaidUntilMs: FULL,
  }
}

const RECORD_VERSION = 1
const TIMES = 3
const FIXED_BYTES = 2 + SIZES.hash + GRANT_BYTES + 8 * TIMES

export function packCaller(caller: CallerRecord): Uint8Array {
  const to = new Writer(FIXED_BYTES + caller.state.length).u8(RECORD_VERSION).u8(caller.isOwner ? 1 : 0)
  to.bytes(caller.audience).bytes(caller.grant)
  const times = new DataView(new ArrayBuffer(8 * TIMES))
  times.setFloat64(0, caller.tokensPaidUntilMs)
  times.setFloat64(8, caller.bytesPaidUntilMs)
  times.setFloat64(16, caller.refusalsPaidUntilMs)
  return to.bytes(new Uint8Array(times.buffer)).bytes(caller.state).done()
}

/**
 * Returns undefined if the record is invalid or has another version. A deployment can change the version. Then the client must reconnect.
 */
export function unpackCaller(record: Uint8Array): CallerRecord | undefined {
  if (record.length < FIXED_BYTES || record[0] !== RECORD_VERSION) return undefined
  const from = new Reader(record.slice())
  const [, isOwner, audience, grant] = [from.u8(), from.u8(), from.bytes(SIZES.hash), from.bytes(GRANT_BYTES)]
  const { buffer, byteOffset } = from.bytes(8 * TIMES)
  const times = new DataView(buffer, byteOffset, 8 * TIMES)
  return {
    isOwner: isOwner === 1,
    audience,
    grant,
    state: from.rest(),
    tokensPaidUntilMs: times.getFloat64(0),
    bytesPaidUntilMs: times.getFloat64(8),
    refusalsPaidUntilMs: times.getFloat64(16),
  }
}

const REFUSAL_RATE: Rate = { perSecond: REFUSALS_PER_SECOND, burst: MAILBOX_REFUSALS_BURST }

export function priceOf(frames: readonly Uint8Array[]): number {
  const passes = frames.filter(([type]) => type === FRAME.passWanted).length
  return TOKEN_COST.message + TOKEN_COST.batchedFrame * (frames.length - 1) + TOKEN_COST.pass * passes
}

export type Paying =
  | { readonly ok: true }
  | { readonly ok: false; readonly retryAfterMs: number }
  | 'flooding'

/**
 * Charges a message to its sender. Above the rate limit, each of its frames counts as a refusal, because each gets an answer. Returns
 * `flooding` after too many refusals.
 */
export function pay(
  caller: CallerRecord,
  rates: SocketRates,
  { price, bytes, frames }: { readonly price: number; readonly bytes: number; readonly frames: number },
  nowMs: number,
): Paying {
  const tokens = take(caller.tokensPaidUntilMs, rates.tokens, price, nowMs)
  const room = take(caller.bytesPaidUntilMs, rates.bytes, bytes, nowMs)
  if (tokens.ok && room.ok) {
    caller.tokensPaidUntilMs = tokens.paidUntilMs
    caller.bytesPaidUntilMs = room.paidUntilMs
    return { ok: true }
  }
  const refusalBudget = take(caller.refusalsPaidUntilMs, REFUSAL_RATE, frames, nowMs)
  if (!refusalBudget.ok) return 'flooding'
  caller.refusalsPaidUntilMs = refusalBudget.paidUntilMs
  return { ok: false, retryAfterMs: Math.max(...[tokens, room].map((t) => (t.ok ? 0 : t.retryAfterMs))) }
}

/** Charges an invalid frame. Returns false if the socket must close. The blacklist deals with owners. */
export function payForInvalidFrame(caller: CallerRecord, nowMs: number): boolean {
  if (caller.isOwner) return true
  const cost = MAILBOX_REFUSALS_BURST / MAILBOX_INVALID_FRAMES_MAX
  const refusalBudget = take(caller.refusalsPaidUntilMs, REFUSAL_RATE, cost, nowMs)
  if (refusalBudget.ok) caller.refusalsPaidUntilMs = refusalBudget.paidUntilMs
  return refusalBudget.ok
}
