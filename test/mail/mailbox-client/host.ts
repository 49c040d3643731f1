// Runs a mailbox client and the core's reconnecting socket as one state machine, so that tests can
// control time and see every effect. In the real client, FeatureSocket connects the two.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import type { Random } from '../../../protocol/core/base/machine-interface.ts'
import { NEVER } from '../../../protocol/core/base/units.ts'
import { ReconnectingSocket } from '../../../protocol/core/reconnecting-socket/reconnecting-socket.ts'
import type {
  SocketEffect,
  SocketEnd,
  SocketInput,
} from '../../../protocol/core/reconnecting-socket/types.ts'
import type { HelloFrame } from '../../../protocol/mail/frames.ts'
import type { Window } from '../../../protocol/mail/mailbox/types.ts'
import { MailboxClient, type ReceivedEnvelope } from '../../../protocol/mail/mailbox-client.ts'

export interface MailboxClientConfig {
  readonly random: Random
  readonly window?: Window
}

export type MailboxClientInput =
  | SocketInput
  | { readonly kind: 'socketMessage'; readonly socket: number; readonly bytes: Uint8Array }
  | { readonly kind: 'ack'; readonly ids: readonly Uint8Array[] }
  | { readonly kind: 'endOfTurn' }
  | { readonly kind: 'wake' }
  | { readonly kind: 'close' }

export type MailboxClientEffect =
  | SocketEffect
  | {
      readonly kind: 'openSocket'
      readonly socket: number
      readonly hello: HelloFrame
      readonly pass: string
    }
  | { readonly kind: 'sendMessage'; readonly socket: number; readonly message: Uint8Array }
  | { readonly kind: 'passRenewed'; readonly pass: string }
  | { readonly kind: 'ready'; readonly stored: number; readonly oneTimeLeft: number }
  | { readonly kind: 'envelopes'; readonly envelopes: readonly ReceivedEnvelope[] }
  | { readonly kind: 'prekeysLeft'; readonly left: number }
  | { readonly kind: 'drop'; readonly reason: DropReason }
  | { readonly kind: 'ended'; readonly reason: SocketEnd | 'closed' }

export class MailboxClientMachine {
  readonly #socket: ReconnectingSocket
  readonly #client: MailboxClient
  readonly #effects: MailboxClientEffect[] = []
  #nowMs = 0

  constructor({ random, window }: MailboxClientConfig) {
    const emit = (effect: MailboxClientEffect) => void this.#effects.push(effect)
    const socket = new ReconnectingSocket(random, NEVER, {
      emit,
      connect: (socket, pass) =>
        emit({ kind: 'openSocket', socket, hello: this.#client.beginConnection(), pass }),
      renewPass: () => this.#client.requestPass(),
      onLost: () => {},
      onEnded: (reason) => emit({ kind: 'ended', reason }),
    })

    this.#socket = socket
    this.#client = new MailboxClient(
      {
        get isAccepted() {
          return socket.state === 'joined'
        },
        markAccepted: (pingMs) => socket.onJoined(pingMs, this.#nowMs),
        storePass: (pass) => emit({ kind: 'passRenewed', pass }),
        send: (message) => emit({ kind: 'sendMessage', socket: socket.socket as number, message }),
        reconnect: () => socket.reconnect(this.#nowMs),
      },
      {
        onReady: (stored, oneTimeLeft) => emit({ kind: 'ready', stored, oneTimeLeft }),
        onEnvelopes: (envelopes) => emit({ kind: 'envelopes', envelopes }),
        onPrekeysLow: (left) => emit({ kind: 'prekeysLeft', left }),
        onSignedPrekey: () => {},
        onDeviceReplaced: () => {},
        onDrop: (reason) => emit({ kind: 'drop', reason }),
      },
      window,
    )
  }

  get state() {
    return this.#socket.state
  }

  get held(): number {
    return this.#client.held.size
  }

  get heldBytes(): number {
    return [...this.#client.held.values()].reduce((sum, bytes) => sum + bytes, 0)
  }

  get wakeAtMs(): number | undefined {
    return this.state === 'ended' || this.#socket.wakeAtMs === NEVER
      ? undefined
      : this.#socket.wakeAtMs
  }

  receive(input: MailboxClientInput, nowMs: number): readonly MailboxClientEffect[] {
    this.#nowMs = nowMs

    if (this.state === 'ended') {
      return []
    }

    if (input.kind === 'socketMessage') {
      if (this.#socket.markAlive(input.socket)) {
        this.#client.receive(input.bytes)
      }
    } else if (input.kind === 'ack') {
      this.#client.ack(input.ids)
    } else if (input.kind === 'endOfTurn') {
      this.#client.flush()
    } else if (input.kind === 'wake') {
      this.#socket.wake(nowMs)
    } else if (input.kind === 'close') {
      this.#socket.close()
      this.#effects.push({ kind: 'ended', reason: 'closed' })
    } else {
      this.#socket.receive(input, nowMs)
    }

    return this.#effects.splice(0)
  }
}
