// Keeps a socket to the edge open: gets a pass, connects, pings, and reconnects. Members of rooms and owners of mailboxes share it. The
// frames on the socket are theirs.
//
// Only the newest socket counts. Events of older ones are ignored. Each wake at `wakeAtMs` changes the state, whatever the edge said, so the
// machine cannot spin.

import { backoffMs } from '../base/backoff.ts'
import { NEVER } from '../base/units.ts'
import { nameOf } from '../base/bytes.ts'
import type { Random } from '../base/machine-interface.ts'
import { RECONNECT_GRACE_MS } from '../base/timeouts.ts'
import { CLOSE_CODE_BASE, KEEP_ALIVE_PING, REFUSAL, type RefusalCode } from '../wire/frame-registry.ts'
import { LATE_ATTEMPT_MS, PONG_TIMEOUT_MS, RECONNECT_BASE_MS, RECONNECT_MAX_MS } from './limits.ts'

/** An attempt ends if the edge has not accepted the socket by then. Twice a slow mobile handshake. */
export const JOIN_TIMEOUT_MS = 10_000
/** The client pings early if the edge has said nothing for this long after a message. So a sender soon notices a dead edge. */
const UNANSWERED_MS = 1_000
/** The same after the network changed, or after a direct path fell silent. A slow mobile round trip. */
export const PONG_SUSPECT_MS = 1_200
/** The maximum during the grace period. With longer waits, a client would often be dropped although its network had come back in time. */
const RECONNECT_EAGER_MAX_MS = 4_000
/** The doubling ends after the socket lived this long. So an edge that accepts and drops sockets is not flooded. */
const STEADY_MS = 5_000
/** The edge may choose a ping period between these. */
const KEEP_ALIVE_MIN_MS = 100
const KEEP_ALIVE_MAX_MS = 60_000

/** Time between two requests to the same room. */
export const PASS_RENEWAL_RETRY_MS = 60_000
/** The client gives up when more passes in a row are refused. A new secret reaches one machine of the edge before another. */
export const PASS_REFUSALS_MAX = 2

export type SocketState =
  | 'idle'
  /** Waits for a pass. The edge may want work for it. */
  | 'admitting'
  | 'connecting'
  /** The edge accepted the socket. */
  | 'joined'
  /** Waits before the next attempt. */
  | 'waiting'
  | 'ended'

/** Inputs of every machine that keeps a socket open. */
export type SocketInput =
  | { readonly kind: 'start' }
  /** The pass for the next socket, and when to ask for the next pass. */
  | { readonly kind: 'pass'; readonly pass: string; readonly renewAtMs: number }
  /** There is no pass now. `forGood`: there will never be one. */
  | { readonly kind: 'noPass'; readonly forGood: boolean }
  | { readonly kind: 'socketText'; readonly socket: number; readonly text: string }
  | {
      readonly kind: 'socketClosed'
      readonly socket: number
      readonly code: number
      /** The name of the code. A challenge may follow it. */
      readonly reason?: string
    }
  /** This client has just given up another socket to the same place, whose last attempt may still replace ours. */
  | { readonly kind: 'preceded' }
  /** The device has another network, or woke up. */
  | { readonly kind: 'networkChanged' }
  /** The client uses another edge. So this socket ends, even if it works. */
  | { readonly kind: 'moved' }
  /** Something else on the same network fell silent. The socket may be dead. */
  | { readonly kind: 'suspected' }

export type SocketEffect =
  /** The answer is `pass` or `noPass`, at any time. */
  | { readonly kind: 'obtainPass' }
  /** The edge does not accept this pass. `challenge` is for the next request for one, if the edge gave any. */
  | { readonly kind: 'passRefused'; readonly pass: string; readonly challenge: string | undefined }
  /** `isLeaving` is false if we only replace the socket. */
  | { readonly kind: 'closeSocket'; readonly socket: number; readonly isLeaving: boolean }
  | { readonly kind: 'sendText'; readonly socket: number; readonly text: string }
  /** The socket is lost. The next attempt is at that time. */
  | { readonly kind: 'interrupted'; readonly retryAtMs: number }

export type SocketEnd =
  | 'unreachable'
  | 'superseded'
  | 'room-full'
  | 'version-mismatch'
  | 'blacklisted'
  | 'forbidden'
  | 'not-allowed'
  | 'bad-request'
  | 'too-large'
  /** The edge gives no pass; refuses those that it gives; says that ours belongs to another peer; or cannot read it. */
  | 'no-pass'
  | 'pass-refused'
  | 'pass-foreign'
  | 'pass-malformed'

export interface SocketOwner {
  do(effect: SocketEffect): void
  connect(socket: number, pass: string): void
  /** May send something that the edge answers at once, in place of a ping. Returns true if it did. */
  replacePing?(socket: number): boolean
  /** Asks for the next pass over the socket. */
  wantPass(): void
  /** Called before the effect of that name. */
  interrupted(nowMs: number): void
  /** The last call. */
  ended(reason: SocketEnd): void
}

/** Refusals that another attempt would not change. */
const FINAL: readonly (RefusalCode | undefined)[] = [
  'superseded',
  'room-full',
  'version-mismatch',
  'blacklisted',
  'forbidden',
  'not-allowed',
  'bad-request',
  'too-large',
  'pass-malformed',
  'pass-foreign',
] satisfies SocketEnd[]


export class ReconnectingSocket {
  readonly #random: Random
  readonly #firstWithinMs: number
  readonly #owner: SocketOwner
  #state: SocketState = 'idle'
  /** The number of the newest socket. */
  #socket = 0
  #pass = ''
  #attempts = 0
  /** Until then, our peers are still waiting for us. */
  #eagerUntilMs = 0
  #giveUpAtMs = NEVER
  /** When the attempt has failed, or the wait is over. */
  #overAtMs = NEVER
  #keepAliveMs = 0
  #wasAccepted = false
  #joinedAtMs = 0
  #pingAtMs = 0
  #earlyPingAtMs = NEVER
  #pongByMs = NEVER
  #renewAtMs = NEVER
  /** Refused passes in a row. An attempt that is lost on the way starts the count again, because it has used up the edge's challenge. */
  #passRefusals = 0
  /** Until then, an attempt that we abandoned can still reach the edge and replace our newer socket. */
  #lateAttemptUntilMs = 0

  /** Gives up if the edge accepts no socket within this time. After the first one, it never gives up. */
  constructor(random: Random, firstWithinMs: number, owner: SocketOwner) {
    this.#random = random
    this.#firstWithinMs = firstWithinMs
    this.#owner = owner
  }

  get state(): SocketState {
    return this.#state
  }

  /** The socket that the edge accepted. */
  get socket(): number | undefined {
    return this.#state === 'joined' ? this.#socket : undefined
  }

  /** Infinity: only an input changes anything. */
  get wakeAtMs(): number {
    if (this.#state === 'joined')
      return Math.min(this.#pingAtMs, this.#earlyPingAtMs, this.#pongByMs, this.#renewAtMs)
    return Math.min(this.#overAtMs, this.#giveUpAtMs)
  }

  receive(input: SocketInput, nowMs: number): void {
    const state = this.#state
    switch (input.kind) {
      case 'start':
        if (state !== 'idle') return
        this.#giveUpAtMs = nowMs + this.#firstWithinMs
        return this.#obtainPass()
      case 'pass':
        this.#renewAtMs = input.renewAtMs
        return state === 'admitting' ? this.#connect(input.pass, nowMs) : undefined
      case 'noPass':
        if (state !== 'admitting') return
        return input.forGood ? this.#end('no-pass') : this.#interrupted(nowMs)
      case 'preceded':
        this.#lateAttemptUntilMs = nowMs + LATE_ATTEMPT_MS
        return
      case 'socketText':
        this.hears(input.socket)
        return
      case 'socketClosed':
        return this.#closed(input.socket, input.code, nowMs, input.reason)
      case 'networkChanged':
      case 'moved':
        if (state === 'waiting' || input.kind === 'moved') this.#attempts = 0
        // A pass that is under way is of the edge that we leave.
        if (state === 'waiting' || (state === 'admitting' && input.kind === 'moved')) this.#obtainPass()
        else if (input.kind === 'moved') return this.#matters(this.#socket) ? this.renew(nowMs) : undefined
        return this.#suspected(nowMs)
      case 'suspected':
        return this.#suspected(nowMs)
    }
  }

  /** Notes that something came from that socket. Returns false if the socket does not count any more. */
  hears(socket: number): boolean {
    // Any message proves that the socket is alive.
    if (socket === this.#socket) this.#pongByMs = this.#earlyPingAtMs = NEVER
    return this.#matters(socket)
  }

  /** The owner sent a message. */
  sent(nowMs: number): void {
    this.#earlyPingAtMs = Math.min(this.#earlyPingAtMs, nowMs + UNANSWERED_MS)
  }

  /** True in the second half of a ping period. A ping that can share another message is then worth sending early. */
  isPingNear(nowMs: number): boolean {
    return this.#pingAtMs - nowMs <= this.#keepAliveMs / 2
  }

  /** The owner sent something that the edge answers at once, which counts as a ping. */
  pinged(nowMs: number): void {
    this.#pingAtMs = nowMs + this.#keepAliveMs
    this.#earlyPingAtMs = NEVER
    this.#pongByMs = Math.min(this.#pongByMs, nowMs + PONG_TIMEOUT_MS)
  }

  /** The edge accepted the socket, and wants a ping this often. */
  joined(keepAliveMs: number, nowMs: number): void {
    this.#state = 'joined'
    this.#keepAliveMs = Math.min(KEEP_ALIVE_MAX_MS, Math.max(KEEP_ALIVE_MIN_MS, keepAliveMs))
    this.#wasAccepted = true
    this.#joinedAtMs = nowMs
    // Pings are spread over their period, so that an edge that restarted is not pinged by all at once.
    this.#pingAtMs = nowMs + this.#keepAliveMs * this.#random()
    this.#pongByMs = NEVER
    this.#giveUpAtMs = NEVER
    this.#passRefusals = 0
  }

  wake(nowMs: number): void {
    const state = this.#state
    if (state !== 'joined') {
      if (nowMs >= this.#giveUpAtMs) return this.#end('unreachable')
      if (nowMs < this.#overAtMs) return
      return state === 'waiting' ? this.#obtainPass() : this.renew(nowMs)
    }
    if (nowMs >= this.#pongByMs) return this.renew(nowMs)
    if (nowMs >= Math.min(this.#pingAtMs, this.#earlyPingAtMs)) this.#ping(nowMs)
    if (nowMs < this.#renewAtMs) return
    this.#renewAtMs = nowMs + PASS_RENEWAL_RETRY_MS
    this.#owner.wantPass()
  }

  /** Replaces the socket. */
  renew(nowMs: number, isLeaving = false): void {
    this.#passRefusals = 0
    if (this.#state === 'connecting') this.#lateAttemptUntilMs = nowMs + LATE_ATTEMPT_MS
    this.#closeSocket(isLeaving)
    this.#interrupted(nowMs)
  }

  /** Ends the machine without a call to `ended`. */
  close(): void {
    if (this.#matters(this.#socket)) this.#closeSocket(true)
    this.#state = 'ended'
  }

  #end(reason: SocketEnd): void {
    this.close()
    this.#owner.ended(reason)
  }

  #matters(socket: number): boolean {
    return socket === this.#socket && (this.#state === 'connecting' || this.#state === 'joined')
  }

  #obtainPass(): void {
    this.#state = 'admitting'
    this.#overAtMs = NEVER
    this.#owner.do({ kind: 'obtainPass' })
  }

  #connect(pass: string, nowMs: number): void {
    this.#state = 'connecting'
    this.#overAtMs = nowMs + JOIN_TIMEOUT_MS
    this.#pass = pass
    this.#owner.connect(++this.#socket, pass)
  }

  #closed(socket: number, code: number, nowMs: number, reason = ''): void {
    if (!this.#matters(socket)) return
    const refusal = nameOf(REFUSAL, code - CLOSE_CODE_BASE)
    const isLateAttempt = refusal === 'superseded' && nowMs < this.#lateAttemptUntilMs
    if (FINAL.includes(refusal) && !isLateAttempt) return this.#end(refusal as SocketEnd)
    if (refusal === 'pass-expired' || refusal === 'pass-forged') {
      this.#owner.do({ kind: 'passRefused', pass: this.#pass, challenge: reason.split(' ')[1] })
      // An edge that accepted us before is changing its secret, which takes a while to reach all of its machines.
      if (++this.#passRefusals > PASS_REFUSALS_MAX && !this.#wasAccepted) return this.#end('pass-refused')
      // Another pass usually helps, so the first one is tried at once.
      if (this.#passRefusals === 1) return this.#obtainPass()
    } else this.#passRefusals = 0
    this.#interrupted(nowMs)
  }

  /** Waits, then connects again. */
  #interrupted(nowMs: number): void {
    if (nowMs >= this.#giveUpAtMs) return this.#end('unreachable')
    if (this.#state === 'joined' && nowMs - this.#joinedAtMs >= STEADY_MS) this.#attempts = 0
    if (this.#attempts === 0) this.#eagerUntilMs = nowMs + RECONNECT_GRACE_MS
    const maxMs = nowMs < this.#eagerUntilMs ? RECONNECT_EAGER_MAX_MS : RECONNECT_MAX_MS
    const capMs = backoffMs(this.#attempts++, RECONNECT_BASE_MS, maxMs)
    this.#state = 'waiting'
    this.#overAtMs = nowMs + this.#random() * capMs
    this.#owner.interrupted(nowMs)
    this.#owner.do({ kind: 'interrupted', retryAtMs: this.#overAtMs })
  }

  /** Pings at once, and waits less long for the answer. */
  #suspected(nowMs: number): void {
    if (this.#state !== 'joined') return
    if (this.#pongByMs === NEVER) this.#ping(nowMs)
    this.#pongByMs = Math.min(this.#pongByMs, nowMs + PONG_SUSPECT_MS)
  }

  #closeSocket(isLeaving: boolean): void {
    this.#owner.do({ kind: 'closeSocket', socket: this.#socket, isLeaving })
  }

  #ping(nowMs: number): void {
    this.pinged(nowMs)
    if (this.#owner.replacePing?.(this.#socket)) return
    this.#owner.do({ kind: 'sendText', socket: this.#socket, text: KEEP_ALIVE_PING })
  }
}
