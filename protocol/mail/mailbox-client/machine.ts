// Keeps the socket of an owner to its mailbox open. Hands each envelope over once, and acknowledges it when the host has stored it. Ends if
// another device of the owner connects. See README.md beside this file.
//
// Invariants
// 1. An envelope is not handed over again while it is held or remembered as acknowledged.
// 2. Nothing is sent on a socket before its `ready`. An envelope is acknowledged only after the
//    host has sent `ack`.
// 3. The held envelopes are limited. Envelopes above the limit are dropped, and come again because
//    the machine reconnects.
//
// protocol/core/reconnecting-socket/ keeps the socket open.

import { WireError } from '../../core/base/bytes.ts'
import type { DropReason } from '../../core/base/drops.ts'
import type { Machine } from '../../core/base/machine-interface.ts'
import { ReconnectingSocket, type SocketState } from '../../core/reconnecting-socket/reconnecting-socket.ts'
import { framesOf } from '../../core/wire/batch.ts'
import { encode, tryDecode } from '../../core/wire/codec.ts'
import { WIRE_VERSION } from '../../core/wire/frame-registry.ts'
import type { Frame } from '../../core/wire/frames.ts'
import { encodeMail, type HelloFrame, type MailFrame, tryDecodeMail } from '../frames.ts'
import {
  MAILBOX_ACK_IDS_MAX,
  MAILBOX_FRAME_BYTES_MAX,
  MAILBOX_WINDOW_BYTES,
  MAILBOX_WINDOW_BYTES_MAX,
  MAILBOX_WINDOW_ENVELOPES,
  MAILBOX_WINDOW_ENVELOPES_MAX,
} from '../mailbox/limits.ts'
import { EnvelopeStates } from './envelope-state.ts'
import type {
  MailboxClientConfig,
  MailboxClientEffect,
  MailboxClientEnd,
  MailboxClientInput,
  MailboxWindow,
  ReceivedEnvelope,
} from './types.ts'

const DEFAULT_WINDOW: MailboxWindow = { envelopes: MAILBOX_WINDOW_ENVELOPES, bytes: MAILBOX_WINDOW_BYTES }

export class MailboxClientMachine implements Machine<MailboxClientInput, MailboxClientEffect> {
  readonly #window: MailboxWindow
  readonly #states: EnvelopeStates
  readonly #socket: ReconnectingSocket
  /** New envelopes in the current message. */
  #envelopes: ReceivedEnvelope[] = []
  /** True if an envelope was dropped because there was no room. It does not come again on this socket. */
  #missed = false
  #effects: MailboxClientEffect[] = []

  constructor({ random, window = DEFAULT_WINDOW }: MailboxClientConfig) {
    checkWindow(window)
    this.#window = window
    this.#states = new EnvelopeStates(window)
    this.#socket = new ReconnectingSocket(random, Number.POSITIVE_INFINITY, {
      do: (effect) => this.#emit(effect),
      connect: (socket, pass) => this.#connect(socket, pass),
      wantPass: () => this.#send(encode({ kind: 'passWanted' })),
      interrupted: () => {},
      ended: (reason) => this.#ended(reason),
    })
  }

  get state(): SocketState {
    return this.#socket.state
  }

  /** Number of envelopes that were handed over but not acknowledged. */
  get held(): number {
    return this.#states.heldEnvelopes
  }

  get heldBytes(): number {
    return this.#states.heldBytes
  }

  /** Returns true if the envelope was handed over but not acknowledged. */
  holds(envelopeId: Uint8Array): boolean {
    return this.#states.holds(envelopeId)
  }

  get wakeAtMs(): number | undefined {
    const { wakeAtMs } = this.#socket
    return this.state === 'ended' || wakeAtMs === Number.POSITIVE_INFINITY ? undefined : wakeAtMs
  }

  receive(input: MailboxClientInput, nowMs: number): readonly MailboxClientEffect[] {
    this.#effects = []
    if (this.state !== 'ended') this.#receive(input, nowMs)
    return this.#effects
  }

  #receive(input: MailboxClientInput, nowMs: number): void {
    switch (input.kind) {
      case 'socketMessage':
        return this.#message(input.socket, input.bytes, nowMs)
      case 'ack':
        for (const id of input.ids) {
          this.#states.ack(id)
          if (this.#states.unsentAcks >= MAILBOX_ACK_IDS_MAX) this.#flush()
        }
        return
      case 'endOfTurn':
        this.#flush()
        return this.#reconnectIfMissed(nowMs)
      case 'wake':
        return this.#socket.wake(nowMs)
      case 'close':
        this.#flush() // Sends the acknowledgements of this turn.
        this.#socket.close()
        return this.#ended('closed')
      default:
        return this.#socket.receive(input, nowMs)
    }
  }

  #connect(socket: number, pass: string): void {
    this.#missed = false
    const cursor = new Uint8Array() // The mailbox sends everything again, and known envelopes are dropped.
    const hello: HelloFrame = { kind: 'hello', version: WIRE_VERSION, ...this.#window, cursor }
    this.#emit({ kind: 'openSocket', socket, hello, pass })
  }

  #ended(reason: MailboxClientEnd): void {
    this.#emit({ kind: 'ended', reason })
  }

  #message(socket: number, bytes: Uint8Array, nowMs: number): void {
    if (!this.#socket.hears(socket)) return
    if (bytes.length > MAILBOX_FRAME_BYTES_MAX) return this.#drop('too-large')
    let frames: readonly Uint8Array[]
    try {
      frames = framesOf(bytes)
    } catch (error) {
      if (!(error instanceof WireError)) throw error
      return this.#drop('malformed')
    }
    this.#envelopes = []
    for (const each of frames) {
      const frame = tryDecodeMail(each) ?? tryDecode(each)
      if (frame === undefined) this.#drop('malformed')
      else this.#frame(frame, nowMs)
    }
    if (this.#envelopes.length > 0) this.#emit({ kind: 'envelopes', envelopes: this.#envelopes })
    this.#flush() // Repeats acknowledgements that were lost.
  }

  #frame(frame: MailFrame | Frame, nowMs: number): void {
    if (frame.kind === 'refusal') return // The close code that follows repeats fatal refusals.
    if (frame.kind === 'ready' && this.state === 'connecting') {
      this.#socket.joined(frame.keepAliveMs, nowMs)
      this.#emit({ kind: 'ready', stored: frame.stored, oneTimeLeft: frame.oneTimeLeft })
      return
    }
    if (this.state !== 'joined') return this.#drop('unexpected')
    switch (frame.kind) {
      case 'envelope':
        return this.#receiveEnvelope(frame)
      case 'prekeysLeft':
        return this.#emit({ kind: 'prekeysLeft', left: frame.left })
      case 'pass':
        return this.#emit({ kind: 'passRenewed', pass: frame.pass })
      default:
        return this.#drop('unexpected')
    }
  }

  #receiveEnvelope({ id, priority, hour, envelope }: ReceivedEnvelope): void {
    const place = this.#states.put(id, envelope.length)
    if (place === 'fresh') this.#envelopes.push({ id, priority, hour, envelope })
    else if (place === 'known') this.#drop('duplicate')
    else {
      this.#missed = true
      this.#drop('over-window')
    }
  }

  #flush(): void {
    while (this.#socket.socket !== undefined && this.#states.unsentAcks > 0)
      this.#send(encodeMail({ kind: 'ack', ids: this.#states.takeUnsentAcks() }))
  }

  /** A mailbox sends each envelope once on a socket. So dropped envelopes come again only on a new one. */
  #reconnectIfMissed(nowMs: number): void {
    if (this.#missed && this.#states.hasRoom && this.state === 'joined') this.#socket.renew(nowMs)
  }

  #send(message: Uint8Array): void {
    const { socket } = this.#socket
    if (socket !== undefined) this.#emit({ kind: 'sendMessage', socket, message })
  }

  #drop(reason: DropReason): void {
    this.#emit({ kind: 'drop', reason })
  }

  #emit(effect: MailboxClientEffect): void {
    this.#effects.push(effect)
  }
}

function checkWindow({ envelopes, bytes }: MailboxWindow): void {
  if (!Number.isInteger(envelopes) || envelopes < 1 || envelopes > MAILBOX_WINDOW_ENVELOPES_MAX)
    throw new RangeError(
      `the window must be 1 to ${MAILBOX_WINDOW_ENVELOPES_MAX} envelopes, not ${envelopes}`,
    )
  if (!Number.isInteger(bytes) || bytes < 1 || bytes > MAILBOX_WINDOW_BYTES_MAX)
    throw new RangeError(`the window must be 1 to ${MAILBOX_WINDOW_BYTES_MAX} bytes, not ${bytes}`)
}
