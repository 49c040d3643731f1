// Inputs and effects of the mailbox client. See README.md beside this file.

import type { DropReason } from '../../core/base/drops.ts'
import type { Random } from '../../core/base/machine-interface.ts'
import type { Priority } from '../../core/base/priority-queue.ts'
import type {
  SocketEffect,
  SocketEnd,
  SocketInput,
} from '../../core/reconnecting-socket/reconnecting-socket.ts'
import type { HelloFrame } from '../frames.ts'

export interface MailboxClientConfig {
  readonly random: Random
  /** The limit for envelopes in flight. Default: `MAILBOX_WINDOW_ENVELOPES` and `MAILBOX_WINDOW_BYTES`. */
  readonly window?: MailboxWindow | undefined
}

export interface MailboxWindow {
  readonly envelopes: number
  readonly bytes: number
}

export type MailboxClientInput =
  | SocketInput
  | { readonly kind: 'socketMessage'; readonly socket: number; readonly bytes: Uint8Array }
  /** The host has stored these envelopes, so the mailbox can delete them. Ids from other sources are allowed. */
  | { readonly kind: 'ack'; readonly ids: readonly Uint8Array[] }
  /** The host has no more inputs in this turn. The acknowledgements of the turn are sent in one frame. */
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
  /** Connected, for the first time or again. With the number of stored envelopes and of one-time prekeys left. */
  | { readonly kind: 'ready'; readonly stored: number; readonly oneTimeLeft: number }
  /** New envelopes of one WebSocket message. Acknowledge them with `ack`, at any time and in any order. */
  | { readonly kind: 'envelopes'; readonly envelopes: readonly ReceivedEnvelope[] }
  /** Few one-time prekeys are left. */
  | { readonly kind: 'prekeysLeft'; readonly left: number }
  | { readonly kind: 'drop'; readonly reason: DropReason }
  /** The last effect. The machine does not connect again. */
  | { readonly kind: 'ended'; readonly reason: MailboxClientEnd }

/** Its byte arrays are views of the message that it came in. */
export interface ReceivedEnvelope {
  /** The id that the mailbox gave it. Use it only for `ack`. The decrypted contents identify the message and its sender. */
  readonly id: Uint8Array
  readonly priority: Priority
  /** When it was stored in the mailbox, in hours since 1970. */
  readonly hour: number
  readonly envelope: Uint8Array
}

/** `superseded`: another device of the same owner has connected. The machine does not reconnect. */
export type MailboxClientEnd = 'closed' | SocketEnd
