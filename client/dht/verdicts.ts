// Verifies the answers of the edge and the mesh, for a client (queries.ts) and for a reader without
// one (reader.ts) alike.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { type VerifyingSuite, verifyRecord } from '../../protocol/dht/crypto/record-signature.ts'
import type { SignedKind } from '../../protocol/dht/records/signed-record.ts'
import {
  type DhtAnswer,
  type DhtDrop,
  type DhtRefusal,
  type DhtRequest,
  isDhtRefusal,
  type Key,
  recordExpiryMs,
  type StoredRecord,
  type Verified,
} from '../../protocol/dht/types.ts'
import { invalidAnswerError, refusedError, unverifiedError } from './errors.ts'

/**
 * The outcome of verifying one source's answer. For any outcome other than `ok`, the other
 * source's answer may be used instead.
 */
export type Verdict<Value> =
  | { readonly kind: 'ok'; readonly value: Value }
  | { readonly kind: 'nothing' }
  | { readonly kind: 'refused'; readonly reason: DhtRefusal; readonly error: WaypostError }
  /** The answer failed verification. */
  | { readonly kind: 'invalid'; readonly error: WaypostError }
  /** `error` is undefined if the source simply did not answer. */
  | { readonly kind: 'unreachable'; readonly error: unknown }

export const NOTHING_FOUND = { kind: 'nothing' } as const

export const UNREACHABLE: Verdict<never> = { kind: 'unreachable', error: undefined }

/** Verifies an answer that is neither empty nor a refusal. */
export type Check<Value> = (answer: DhtAnswer) => Verdict<Value> | Promise<Verdict<Value>>

export interface Verifier {
  readonly suite: VerifyingSuite
  readonly dateMs: () => number
  /** Counts an answer that has failed a check in the client's metrics. */
  readonly onDropped?: (reason: DhtDrop) => void
}

export type RecordKind = SignedKind | 'value'

export type GetRequest = Extract<DhtRequest, { kind: 'get' }>

export interface FoundRecord {
  readonly record: Verified<StoredRecord>
  /**
   * When the source will delete the record, or when the record itself expires if that is sooner.
   */
  readonly expiresAtMs: number
}

/** A key can hold both a signed record and a value, so the request selects one of them. */
export function toGetRequest(key: Key, kind: RecordKind): GetRequest {
  return { kind: 'get', key, of: kind === 'value' ? 'value' : 'signed' }
}

/**
 * Turns a source's answer into a verdict. Any error, even an abort or one of our own, becomes an
 * `unreachable` verdict that carries it, so that the other source's answer can still be used.
 */
export async function toVerdict<Value>(
  pending: DhtAnswer | undefined | Promise<DhtAnswer | undefined>,
  check: Check<Value>,
): Promise<Verdict<Value>> {
  try {
    const answer = await pending
    if (answer === undefined) {
      return UNREACHABLE
    }

    if (isEmpty(answer)) {
      return NOTHING_FOUND
    }

    if (answer.kind === 'refused') {
      return { kind: 'refused', reason: answer.reason, error: refusedError(answer) }
    }

    return await check(answer)
  } catch (error) {
    return { kind: 'unreachable', error }
  }
}

/** Returns the value that was found, or undefined if there is none. Throws if the query failed. */
export function valueOrThrow<Value>(verdict: Verdict<Value>): Value | undefined {
  if (verdict.kind === 'ok') {
    return verdict.value
  }

  if (verdict.kind === 'nothing') {
    return undefined
  }

  throw verdict.error ?? new WaypostError('edge-unreachable', 'the edge gave no usable answer')
}

/** Accepts only an authentic and current record of this key and kind. */
export async function checkRecord(
  verifier: Verifier,
  answer: DhtAnswer,
  key: Key,
  kind: RecordKind,
): Promise<Verdict<FoundRecord>> {
  if (answer.kind !== 'record') {
    return dropUnexpected(verifier)
  }

  const record = await verifyRecord(verifier.suite, answer.bytes, key, verifier.dateMs())
  if (isDhtRefusal(record)) {
    return dropInvalid(verifier, record)
  }

  // The key of a name is a hash of public bytes, so anyone can make a value with the same key.
  if (record.kind !== kind) {
    return dropInvalid(verifier, 'wrong-key')
  }

  const expiresAtMs = Math.min(answer.expiresAtMs, signedExpiryMs(record))
  return { kind: 'ok', value: { record, expiresAtMs } }
}

export function dropUnexpected({ onDropped }: Verifier): Verdict<never> {
  onDropped?.('unexpected')
  return { kind: 'invalid', error: unverifiedError('the answer does not match the request') }
}

export function dropInvalid({ onDropped }: Verifier, reason: DhtRefusal): Verdict<never> {
  onDropped?.(toDropReason(reason))
  return { kind: 'invalid', error: invalidAnswerError(reason) }
}

export function isEmpty(answer: DhtAnswer): boolean {
  return answer.kind === 'nothing' || (answer.kind === 'providers' && answer.providers.length === 0)
}

function toDropReason(reason: DhtRefusal): DhtDrop {
  const dropReasons = ['wrong-key', 'wrong-signature', 'too-large', 'expired'] as const
  return dropReasons.find((known) => known === reason) ?? 'malformed'
}

/** Returns the expiry time that the record's signer has set. A value is unsigned and has none. */
function signedExpiryMs(record: StoredRecord): number {
  if (record.kind === 'ipns') {
    return record.expiresAtMs
  }

  if (record.kind === 'value') {
    return Number.POSITIVE_INFINITY
  }

  return recordExpiryMs(record)
}
