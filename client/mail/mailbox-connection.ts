// Runs the machine that keeps the socket to this client's mailbox open (protocol/mail/mailbox-client/).

import type { DropReason } from '../../protocol/core/base/drops.ts'
import type { SocketState } from '../../protocol/core/reconnecting-socket/reconnecting-socket.ts'
import { mailSubprotocols } from '../../protocol/mail/frames.ts'
import { MailboxClientMachine } from '../../protocol/mail/mailbox-client/machine.ts'
import type {
  MailboxClientEffect,
  MailboxClientEnd,
  MailboxClientInput,
  ReceivedEnvelope,
} from '../../protocol/mail/mailbox-client/types.ts'
import { type EdgeAccess, type EdgeSocket, MachineRunner, oncePerMicrotask } from '../core/index.ts'

export interface MailboxListener {
  /** The mailbox is connected. It says how many envelopes and one-time prekeys it has. */
  ready(stored: number, prekeysLeft: number): void
  /** Each envelope comes once. The input `ack` deletes it from the mailbox. */
  received(envelopes: readonly ReceivedEnvelope[]): void
  /** The mailbox has few one-time prekeys left. */
  prekeysLeft(left: number): void
  /** `cause` says why the socket was lost or refused, if that is known. */
  interrupted(cause: unknown): void
  dropped(reason: DropReason): void
  /** `cause` is the last failure before the end, if there was one. */
  ended(reason: MailboxClientEnd, cause: unknown): void
}

export interface MailboxConnectionStatus {
  readonly state: SocketState
  /** Envelopes received and not deleted, and their bytes. */
  readonly envelopes: number
  readonly bytes: number
}

export class MailboxConnection {
  readonly #machine = new MailboxClientMachine({ random: Math.random })
  readonly #listener: MailboxListener
  readonly #runner: MachineRunner<MailboxClientInput, MailboxClientEffect>
  readonly #sockets: EdgeSocket
  readonly #endTurn = oncePerMicrotask(() => this.#runner.dispatch({ kind: 'endOfTurn' }))

  constructor(path: string, edge: EdgeAccess, listener: MailboxListener) {
    this.#listener = listener
    this.#sockets = edge.keepSocket(path, (input) => this.dispatch(input))
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
  }

  get status(): MailboxConnectionStatus {
    const { state, held, heldBytes } = this.#machine
    return { state, envelopes: held, bytes: heldBytes }
  }

  /** Returns true if the envelope was received here and not deleted. */
  holds(envelopeId: Uint8Array): boolean {
    return this.#machine.holds(envelopeId)
  }

  dispatch(input: MailboxClientInput): void {
    this.#runner.dispatch(input)
    if (input.kind === 'ack') this.#endTurn()
  }

  #perform(effect: MailboxClientEffect): void {
    switch (effect.kind) {
      case 'openSocket':
        return this.#sockets.open(effect.socket, mailSubprotocols(effect.hello, effect.pass))
      case 'ready':
        this.#sockets.changed(true)
        return this.#listener.ready(effect.stored, effect.oneTimeLeft)
      case 'envelopes':
        return this.#listener.received(effect.envelopes)
      case 'prekeysLeft':
        return this.#listener.prekeysLeft(effect.left)
      case 'interrupted':
        this.#sockets.changed(false)
        return this.#listener.interrupted(this.#sockets.cause)
      case 'passRenewed':
        return this.#sockets.renewed(effect.pass)
      case 'drop':
        return this.#listener.dropped(effect.reason)
      case 'ended':
        this.#runner.stop()
        this.#sockets.stop()
        return this.#listener.ended(effect.reason, this.#sockets.cause)
      default:
        return this.#sockets.perform(effect)
    }
  }
}
