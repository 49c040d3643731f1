// Works out which user has sent each received message, and whether the application may see it.
// inbox.ts calls `check`, and is told to admit, hold or refuse the message.
//
// What happens depends on the kind of sender:
//
//   user          the key is pinned for a user       admit
//   guest         the peer needs no user             admit
//   replaced      the user has since got a new key   admit if it was stored before then, or refuse
//   unapproved    the application must approve it    hold until it has
//   unknown       the directory lacks the key        hold, and refuse after a minute
//   lookupFailed  the directory did not answer       hold until it does
//
// A new key needs approval only if the application had verified the old one. A held message stays
// in the inbox, so that it survives a reload, but other senders' mail can overtake it.

import { backoffMs } from '../../../protocol/core/base/backoff.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { InboxMessage } from '../../../protocol/mail/inbox/types.ts'
import type { Pins, Sender } from '../../users/index.ts'
import type { LeaderContext } from '../context.ts'
import { OrderedTasks } from '../ordered-tasks.ts'

/**
 * The user directory may not know a sender yet because it is still registering its key. We give up
 * after this many `unknown` answers, which takes about a minute.
 */
const UNKNOWN_ANSWERS_MAX = 6
const RETRY_MS = 2_000
const RETRY_MAX_MS = 20_000

type SenderLookup = Sender | { readonly kind: 'lookupFailed' }

export interface SenderActions {
  admit(message: InboxMessage, userId: string | undefined): void
  hold(message: InboxMessage): void
  refuse(message: InboxMessage): void
}

type Context = Pick<LeaderContext, 'host' | 'users'>

export class SenderCheck {
  readonly #context: Context
  readonly #actions: SenderActions
  readonly #pins: Pins
  readonly #queuesBySender = new OrderedTasks()
  readonly #held = new Map<PeerId, Set<InboxMessage>>()
  readonly #closing = new AbortController()

  constructor(context: Context, actions: SenderActions) {
    this.#context = context
    this.#actions = actions
    this.#pins = context.users.pins
  }

  check(message: InboxMessage): void {
    const { from } = message
    const lookup = this.#lookUp(from)

    void this.#queuesBySender.run(from, async () => {
      const sender = await lookup
      if (this.#closing.signal.aborted) {
        return
      }

      // Once one message of a sender is held, the later ones wait behind it.
      const held = this.#held.get(from)
      if (held === undefined && isAdmitted(sender, message)) {
        this.#actions.admit(message, confirmedUserId(sender))
        return
      }

      const messages = held ?? new Set<InboxMessage>()
      messages.add(message)
      this.#held.set(from, messages)
      this.#actions.hold(message)

      // The first held message starts the lookups, whose result then applies to all of them.
      if (held === undefined) {
        void this.#admitOrRefuseHeld(from)
      }
    })
  }

  /** Refuses a message if it is being held, because the inbox needs its space. */
  refuseIfHeld(message: InboxMessage): void {
    if (this.#held.get(message.from)?.delete(message)) {
      this.#actions.refuse(message)
    }
  }

  close(): void {
    this.#closing.abort()
  }

  async #lookUp(from: PeerId): Promise<SenderLookup> {
    const { host, users } = this.#context
    try {
      return await users.findSender(from)
    } catch (error) {
      host.report.failure("looking up a peer's user")(error)
      return { kind: 'lookupFailed' }
    }
  }

  async #admitOrRefuseHeld(from: PeerId): Promise<void> {
    const sender = await this.#lookUpUntilFinal(from)
    const messages = this.#held.get(from) ?? []
    this.#held.delete(from)

    if (this.#closing.signal.aborted) {
      return
    }

    for (const message of messages) {
      if (isAdmitted(sender, message)) {
        this.#actions.admit(message, confirmedUserId(sender))
      } else {
        this.#actions.refuse(message)
      }
    }
  }

  /**
   * Looks the sender up until the answer is final, or has been `unknown` too often. Failed lookups
   * do not count towards that limit, so an outage never causes mail to be refused. Gives up with
   * `lookupFailed` if we close, or no longer hold a message of this sender.
   */
  async #lookUpUntilFinal(from: PeerId): Promise<SenderLookup> {
    const { signal } = this.#closing
    let unknownAnswers = 0
    const hasHeldMessages = () => (this.#held.get(from)?.size ?? 0) > 0

    for (let attempts = 0; !signal.aborted && hasHeldMessages(); attempts++) {
      const sender = await this.#lookUp(from)
      if (sender.kind === 'unknown') {
        unknownAnswers += 1
      }

      if (isFinalAnswer(sender) || unknownAnswers >= UNKNOWN_ANSWERS_MAX) {
        return sender
      }

      if (sender.kind === 'unapproved') {
        await this.#waitForApproval(from)
      } else {
        // This rejects only when we close, which ends the loop.
        await sleep(backoffMs(attempts, RETRY_MS, RETRY_MAX_MS), signal).catch(() => {})
      }
    }

    return { kind: 'lookupFailed' }
  }

  /** Resolves once this key no longer awaits the application's approval, or we close. */
  async #waitForApproval(from: PeerId): Promise<void> {
    const { table, events } = this.#pins
    const { signal } = this.#closing
    const ended = Promise.withResolvers<void>()
    const check = () => {
      if (signal.aborted || !table.isPendingKey(from)) {
        ended.resolve()
      }
    }

    const stopListening = events.add('change', check)
    signal.addEventListener('abort', check)
    check()

    await ended.promise
    stopListening()
    signal.removeEventListener('abort', check)
  }
}

function isFinalAnswer({ kind }: SenderLookup): boolean {
  return kind === 'user' || kind === 'guest' || kind === 'replaced'
}

function isAdmitted(sender: SenderLookup, { storedAtMs }: InboxMessage): boolean {
  if (sender.kind !== 'replaced') {
    return sender.kind === 'user' || sender.kind === 'guest'
  }

  // The key may have been replaced because it was stolen, and the thief can go on sending with it.
  return storedAtMs < sender.replacedAtMs
}

function confirmedUserId(sender: SenderLookup): string | undefined {
  return sender.kind === 'user' || sender.kind === 'replaced' ? sender.userId : undefined
}
