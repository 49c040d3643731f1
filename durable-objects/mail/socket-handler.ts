// Handles messages on the sockets of a mailbox: splits them into frames, charges the sender, and passes each frame on. Every invalid
// frame is charged too, and gets a refusal with a code. A few of them close a socket without a pass.

import { PEER_ID_BYTES } from '../../protocol/core/peer-id.ts'
import { TOKEN_COST } from '../../protocol/core/room/limits.ts'
import { framesOf } from '../../protocol/core/wire/batch.ts'
import { equalBytes, WireError } from '../../protocol/core/wire/bytes.ts'
import { encode } from '../../protocol/core/wire/codec.ts'
import { FRAME, type RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
import { MAIL_FRAME } from '../../protocol/mail/frame-types.ts'
import { encodeMail, tryDecodeMail, tryDecodePutRequest } from '../../protocol/mail/frames.ts'
import { MAIL_ENVELOPE_BYTES_MAX, MAIL_ENVELOPE_CLASSES } from '../../protocol/mail/limits.ts'
import type { SocketRates } from '../../protocol/mail/mailbox/config.ts'
import { pay, payForInvalidFrame, priceOf } from '../../protocol/mail/mailbox/connection.ts'
import { MAILBOX_MESSAGE_BYTES_MAX } from '../../protocol/mail/mailbox/limits.ts'
import type { PutOutcome } from '../../protocol/mail/mailbox/types.ts'
import type { Caller, MailboxConnections } from './connections.ts'
import type { PutForwarder } from './put-forwarder.ts'
import type { Answer, PutOrigin } from './put-queue.ts'

export interface SocketHandlerHost {
  readonly mailbox: Uint8Array
  readonly rates: SocketRates
  readonly callers: MailboxConnections
  readonly forwarding: PutForwarder
  put(request: Uint8Array, origin: PutOrigin, answer: Answer): void
  ack(ids: readonly Uint8Array[]): void
  renewPass(caller: Caller): void
  expel(caller: Caller, code: RefusalCode): void
  drop(reason: Refusal, caller: Caller): void
}

type Refusal = Extract<RefusalCode, 'malformed' | 'unexpected' | 'too-large' | 'rate-limited'>

/** Puts with these refusals count as invalid frames. They cost the sender nothing, and each can wake another object. */
const UNPROVEN: readonly string[] = ['no-such-mailbox', 'bad-access', 'bad-stamp', 'stale-stamp', 'blocked']

const TOKEN_AT = 1
const MAILBOX_AT = TOKEN_AT + 4
const REQUEST_AT = MAILBOX_AT + PEER_ID_BYTES

export class SocketHandler {
  readonly #host: SocketHandlerHost

  constructor(host: SocketHandlerHost) {
    this.#host = host
  }

  receive(caller: Caller, message: ArrayBuffer | string, nowMs: number): void {
    const isText = typeof message === 'string'
    const bytes = isText ? new Uint8Array() : new Uint8Array(message)
    const length = isText ? message.length : bytes.length
    const frames = isText || length > MAILBOX_MESSAGE_BYTES_MAX ? undefined : framesIn(bytes)
    const price = frames === undefined ? TOKEN_COST.message : priceOf(frames)
    const cost = { price, bytes: length, frames: frames?.length ?? 1 }
    const paid = pay(caller.record, this.#host.rates, cost, nowMs)
    if (paid === 'flooding') return this.#host.expel(caller, 'flooding')
    this.#host.callers.remember(caller)
    const type = bytes[0] ?? 0
    if (!paid.ok) return this.#refuseAll(caller, frames ?? [], type, paid.retryAfterMs)
    if (frames === undefined)
      return this.#refuse(caller, length > MAILBOX_MESSAGE_BYTES_MAX ? 'too-large' : 'malformed', type)
    for (const frame of frames) {
      if (this.#host.callers.of(caller.socket) === undefined) break
      this.#frame(caller, frame)
    }
    this.#host.forwarding.flush()
  }

  #frame(caller: Caller, frame: Uint8Array): void {
    const { isOwner } = caller.record
    const type = frame[0] as number
    if (type === MAIL_FRAME.put) return this.#put(caller, frame)
    if (type === FRAME.passWanted && frame.length === 1)
      return isOwner ? this.#host.renewPass(caller) : this.#refuse(caller, 'unexpected', type)
    const decoded = tryDecodeMail(frame)
    if (decoded === undefined) return this.#refuse(caller, 'malformed', type)
    if (decoded.kind !== 'ack' || !isOwner) return this.#refuse(caller, 'unexpected', type)
    this.#host.ack(decoded.ids)
  }

  /** A put without a readable token gets a refusal of the frame. Every other put gets an answer with its token. */
  #put(caller: Caller, frame: Uint8Array): void {
    if (frame.length < REQUEST_AT) return this.#refuse(caller, 'malformed', MAIL_FRAME.put)
    const token = tokenOf(frame)
    const mailbox = frame.subarray(MAILBOX_AT, REQUEST_AT)
    const request = frame.subarray(REQUEST_AT)
    const answer = (outcome: PutOutcome) => this.#answer(caller, token, outcome)
    const origin = { audience: caller.record.audience, address: caller.address }
    const fault = requestFault(request)
    if (equalBytes(mailbox, this.#host.mailbox)) this.#host.put(request, origin, answer)
    else if (fault === undefined) this.#host.forwarding.take(mailbox, origin, request, answer)
    else answer({ ok: false, reason: fault, retryAfterMs: 0 }) // Garbage must not wake other objects.
    if (fault !== undefined) this.#chargeInvalid(caller)
  }

  #chargeInvalid(caller: Caller): void {
    if (this.#host.callers.of(caller.socket) === undefined) return
    this.#host.callers.remember(caller)
    if (!payForInvalidFrame(caller.record, Date.now())) this.#host.expel(caller, 'flooding')
  }

  #answer(caller: Caller, token: number, outcome: PutOutcome): void {
    const { ok } = outcome
    const frame = ok
      ? ({ kind: 'stored', token, known: outcome.known, ttlS: secondsUntil(outcome.expiresAtMs) } as const)
      : ({ kind: 'refused', token, reason: outcome.reason, retryAfterMs: outcome.retryAfterMs } as const)
    this.#host.callers.send(caller, encodeMail(frame))
    if (!outcome.ok && UNPROVEN.includes(outcome.reason)) this.#chargeInvalid(caller)
  }

  #refuseAll(caller: Caller, frames: readonly Uint8Array[], type: number, retryAfterMs: number): void {
    const puts = frames.filter((frame) => frame[0] === MAIL_FRAME.put && frame.length >= MAILBOX_AT)
    if (puts.length < frames.length || puts.length === 0)
      this.#refuse(caller, 'rate-limited', type, retryAfterMs)
    for (const put of puts) {
      this.#host.drop('rate-limited', caller)
      this.#answer(caller, tokenOf(put), { ok: false, reason: 'rate-limited', retryAfterMs })
    }
  }

  #refuse(caller: Caller, code: Refusal, refusedType: number, retryAfterMs = 0): void {
    this.#host.drop(code, caller)
    this.#host.callers.send(caller, encode({ kind: 'refusal', code, refusedType, retryAfterMs }))
    if (code !== 'rate-limited') this.#chargeInvalid(caller)
  }
}

function requestFault(request: Uint8Array): 'malformed' | 'too-large' | undefined {
  const bytes = tryDecodePutRequest(request)?.envelope.length ?? 0
  if (bytes > MAIL_ENVELOPE_BYTES_MAX) return 'too-large'
  return MAIL_ENVELOPE_CLASSES.includes(bytes) ? undefined : 'malformed'
}

function framesIn(message: Uint8Array): readonly Uint8Array[] | undefined {
  try {
    return framesOf(message)
  } catch (error) {
    if (error instanceof WireError) return undefined
    throw error
  }
}

function tokenOf(put: Uint8Array): number {
  return new DataView(put.buffer, put.byteOffset).getUint32(TOKEN_AT)
}

function secondsUntil(atMs: number): number {
  return Math.max(0, Math.ceil((atMs - Date.now()) / 1_000))
}
