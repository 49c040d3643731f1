// Holds the messages that the application has sent to a user id whose public key this device has
// not been able to look up yet, for example because it is offline. Once the edge's user directory
// answers, they move to the outbox in the order in which they were sent.
//
// There is at most one lookup for each user at a time. All waiting users are looked up again after
// a delay, which grows for as long as any message waits.

import type { Machine, ToWallClock } from '../core/base/machine-interface.ts'
import { SECOND_MS } from '../core/base/units.ts'
import type { PeerId } from '../core/identity/peer-id.ts'
import { type Failure, OUTBOX_FULL } from './outbox/types.ts'

const RETRY_MIN_MS = SECOND_MS
const RETRY_MAX_MS = 60 * SECOND_MS

/** The fields of a message that the machine reads. */
export interface WaitingMessage {
  readonly id: string
  readonly userId: string
  readonly data: Uint8Array
  /** In milliseconds since 1970. */
  readonly expiresAtMs: number
}

/** `order` restores the order of sending after a restart. */
export type Ordered<Message> = Message & { readonly order: number }

export interface FoundUser {
  readonly to: PeerId
  /** The identities that the user has replaced. */
  readonly formerIds: readonly PeerId[]
}

export type UnaddressedInput<Message> =
  | { readonly kind: 'add'; readonly message: Message }
  | { readonly kind: 'delete'; readonly id: string }
  | { readonly kind: 'found'; readonly userId: string; readonly user: FoundUser }
  /** Without `failure`, the problem is temporary, and the user's messages keep waiting. */
  | {
      readonly kind: 'lookupFailed'
      readonly userId: string
      readonly failure?: Failure | undefined
    }
  /** Looks up all users now, and starts the backoff again. */
  | { readonly kind: 'retry' }
  | { readonly kind: 'wake' }

export type UnaddressedEffect<Message> =
  | { readonly kind: 'store'; readonly message: Ordered<Message> }
  | { readonly kind: 'erase'; readonly id: string }
  /** Ask the directory, and answer with `found` or `lookupFailed`. */
  | { readonly kind: 'lookUp'; readonly userId: string }
  /** The message moves to the outbox, in the same commit that erases it here. */
  | { readonly kind: 'moveToOutbox'; readonly message: Ordered<Message>; readonly user: FoundUser }
  | {
      readonly kind: 'failed' | 'expired'
      readonly message: Ordered<Message>
      readonly failure: Failure
    }

export interface UnaddressedOptions<Message> {
  readonly stored: readonly Ordered<Message>[]
  readonly dateMs: ToWallClock
  readonly messagesMax: number
  readonly bytesMax: number
}

export class UnaddressedMachine<Message extends WaitingMessage>
  implements Machine<UnaddressedInput<Message>, UnaddressedEffect<Message>>
{
  readonly #options: Omit<UnaddressedOptions<Message>, 'stored'>
  readonly #messages = new Map<string, Ordered<Message>>()
  /** Each user's messages are in the order of sending. */
  readonly #byUser = new Map<string, Set<Ordered<Message>>>()
  readonly #lookingUp = new Set<string>()
  #effects: UnaddressedEffect<Message>[] = []
  #bytes = 0
  #lastOrder = 0
  /** When all users are looked up again. It is set for as long as any message waits. */
  #retry: { readonly atMs: number; readonly nextDelayMs: number } | undefined

  constructor({ stored, ...options }: UnaddressedOptions<Message>) {
    this.#options = options

    for (const message of stored.toSorted((a, b) => a.order - b.order)) {
      this.#insert(message)
      this.#lastOrder = message.order
    }
  }

  get wakeAtMs(): number | undefined {
    return this.#retry?.atMs
  }

  get ids(): string[] {
    return [...this.#messages.keys()]
  }

  hasMessagesFor(userId: string): boolean {
    return this.#byUser.has(userId)
  }

  receive(input: UnaddressedInput<Message>, nowMs: number): readonly UnaddressedEffect<Message>[] {
    this.#effects = []
    this.#handle(input, nowMs)

    return this.#effects
  }

  #handle(input: UnaddressedInput<Message>, nowMs: number): void {
    switch (input.kind) {
      case 'add':
        return this.#add(input.message, nowMs)

      case 'delete':
        return this.#delete(input.id)

      case 'found':
        return this.#releaseMessages(input.userId, input.user, nowMs)

      case 'lookupFailed':
        return this.#handleLookupFailure(input.userId, input.failure)

      case 'retry':
        return this.#lookUpAll(RETRY_MIN_MS, nowMs)

      case 'wake':
        if (this.#retry !== undefined && this.#retry.atMs <= nowMs) {
          this.#lookUpAll(this.#retry.nextDelayMs, nowMs)
        }
    }
  }

  // ---- holding messages -------------------------------------------------------------------------

  #add(fields: Message, nowMs: number): void {
    if (this.#messages.has(fields.id)) {
      return
    }

    const message = { ...fields, order: ++this.#lastOrder }
    const { messagesMax, bytesMax } = this.#options
    const isFull =
      this.#messages.size >= messagesMax || this.#bytes + message.data.length > bytesMax
    if (isFull) {
      this.#effects.push({ kind: 'failed', message, failure: OUTBOX_FULL })
      return
    }

    this.#insert(message)
    this.#effects.push({ kind: 'store', message })
    this.#lookUp(message.userId)

    if (this.#retry === undefined) {
      this.#retryAfter(RETRY_MIN_MS, nowMs)
    }
  }

  #insert(message: Ordered<Message>): void {
    const userMessages = this.#byUser.get(message.userId) ?? new Set()
    this.#byUser.set(message.userId, userMessages.add(message))
    this.#messages.set(message.id, message)
    this.#bytes += message.data.length
  }

  #delete(id: string): void {
    const message = this.#messages.get(id)
    if (message === undefined) {
      return
    }

    this.#messages.delete(id)
    this.#bytes -= message.data.length
    this.#effects.push({ kind: 'erase', id })

    const userMessages = this.#byUser.get(message.userId)
    userMessages?.delete(message)
    if (userMessages?.size === 0) {
      this.#byUser.delete(message.userId)
    }

    if (this.#messages.size === 0) {
      this.#retry = undefined
    }
  }

  #removeAllFor(userId: string): Ordered<Message>[] {
    const messages = [...(this.#byUser.get(userId) ?? [])]
    for (const { id } of messages) {
      this.#delete(id)
    }

    return messages
  }

  #dropExpired(messages: Iterable<Ordered<Message>>, nowMs: number): void {
    const dateMs = this.#options.dateMs(nowMs)

    for (const message of messages) {
      if (message.expiresAtMs <= dateMs) {
        const problem = `the message expired before the user '${message.userId}' could be looked up`
        const failure = { code: 'edge-unreachable', message: problem } as const

        this.#delete(message.id)
        this.#effects.push({ kind: 'expired', message, failure })
      }
    }
  }

  // ---- looking up users -------------------------------------------------------------------------

  #lookUpAll(retryDelayMs: number, nowMs: number): void {
    this.#dropExpired(this.#messages.values(), nowMs)

    for (const userId of this.#byUser.keys()) {
      this.#lookUp(userId)
    }

    this.#retryAfter(retryDelayMs, nowMs)
  }

  #lookUp(userId: string): void {
    if (!this.#lookingUp.has(userId)) {
      this.#lookingUp.add(userId)
      this.#effects.push({ kind: 'lookUp', userId })
    }
  }

  #retryAfter(delayMs: number, nowMs: number): void {
    if (this.#messages.size > 0) {
      this.#retry = { atMs: nowMs + delayMs, nextDelayMs: Math.min(2 * delayMs, RETRY_MAX_MS) }
    }
  }

  #releaseMessages(userId: string, user: FoundUser, nowMs: number): void {
    this.#lookingUp.delete(userId)
    this.#dropExpired(this.#byUser.get(userId) ?? [], nowMs)

    for (const message of this.#removeAllFor(userId)) {
      this.#effects.push({ kind: 'moveToOutbox', message, user })
    }
  }

  #handleLookupFailure(userId: string, failure: Failure | undefined): void {
    this.#lookingUp.delete(userId)
    if (failure === undefined) {
      return
    }

    for (const message of this.#removeAllFor(userId)) {
      this.#effects.push({ kind: 'failed', message, failure })
    }
  }
}
