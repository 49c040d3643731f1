// Works out which user has sent each received message, and whether the application may see it.
// inbox.ts calls `check`, and is told to admit, hold or refuse the message.
//
// On an edge whose users log in, mail must come from a guest or from a user's *pinned* key, which
// is the one that this device remembers for that user. Any other message is held. It stays in the
// inbox, so that it survives a reload, but other mail can pass it. Mail from the new key of a
// verified user waits for the application to approve that key. Mail from an unknown key is refused
// after a minute, which its sender learns from a `failed` receipt.
//
// A user may have replaced a key because it was stolen. A mailbox cannot see who writes to it, so
// the thief can go on sending with that key. We therefore accept a replaced key only for messages
// that the mailbox had stored before the replacement.

import { backoffMs } from '../../protocol/core/base/backoff.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { InboxMessage } from '../../protocol/mail/inbox/types.ts'
import type { Sender } from '../users/index.ts'
import type { LeaderContext } from './leader-context.ts'
import { OrderedTasks } from './ordered-tasks.ts'

/**
 * The user directory may not know a sender yet because it is still registering its key. We give up
 * after this many `unknown` answers, which takes about a minute.
 */
const UNKNOWN_ANSWERS_MAX = 6
const RETRY_MS = 2_000
const RETRY_MAX_MS = 20_000

export interface SenderActions {
  admit(message: InboxMessage, userId: string | undefined): void
  hold(message: InboxMessage): void
  refuse(message: InboxMessage): void
}

type Context = Pick<LeaderContext, 'host' | 'users' | 'userLookups' | 'links'>

export class SenderCheck {
  readonly #context: Context
  readonly #actions: SenderActions
  readonly #queuesBySender = new OrderedTasks()
  readonly #held = new Map<PeerId, Set<InboxMessage>>()
  readonly #closing = new AbortController()

  constructor(context: Context, actions: SenderActions) {
    this.#context = context
    this.#actions = actions
  }

  check(message: InboxMessage): void {
    const { from } = message
    const lookup = this.#findSenderByLink(message) ?? this.#lookUp(from)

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
  evict(message: InboxMessage): void {
    if (this.#held.get(message.from)?.delete(message)) {
      this.#actions.refuse(message)
    }
  }

  close(): void {
    this.#closing.abort()
  }

  /**
   * If the message came over a link, the room has already told us the sender's user, which saves a
   * lookup. Returns undefined if the directory has to be asked after all.
   */
  #findSenderByLink({ from, via }: InboxMessage): Sender | undefined {
    const { links, userLookups } = this.#context
    const link = via === 'mailbox' ? undefined : links.find(from)
    if (link === undefined) {
      return undefined
    }

    const { userId } = link
    if (userId === undefined) {
      return links.hasLogins ? undefined : { kind: 'guest' }
    }

    return userLookups.pins.table.contradicts(userId, from) ? undefined : { kind: 'user', userId }
  }

  /** Resolves to undefined if the directory could not be asked. */
  async #lookUp(from: PeerId): Promise<Sender | undefined> {
    const { host, users } = this.#context
    try {
      return await users.findSender(from)
    } catch (error) {
      host.report.failure("looking up a peer's user")(error)
      return undefined
    }
  }

  async #admitOrRefuseHeld(from: PeerId): Promise<void> {
    const sender = await this.#lookUpUntilKnown(from)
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
   * Looks the sender up until it is known, or has been reported as unknown too often. Failed
   * lookups do not count towards that limit, so an outage never causes mail to be refused.
   */
  async #lookUpUntilKnown(from: PeerId): Promise<Sender | undefined> {
    const { signal } = this.#closing
    let unknownAnswers = 0
    const hasHeldMessages = () => (this.#held.get(from)?.size ?? 0) > 0

    for (let attempts = 0; !signal.aborted && hasHeldMessages(); attempts++) {
      const sender = await this.#lookUp(from)
      if (sender?.kind === 'unknown') {
        unknownAnswers += 1
      }

      if (isKnown(sender) || unknownAnswers >= UNKNOWN_ANSWERS_MAX) {
        return sender
      }

      if (sender?.kind === 'unapproved') {
        await this.#waitForApproval(from)
      } else {
        // This rejects only when we close, which ends the loop.
        await sleep(backoffMs(attempts, RETRY_MS, RETRY_MAX_MS), signal).catch(() => {})
      }
    }

    return undefined
  }

  /** Resolves once this key no longer awaits the application's approval, or we close. */
  async #waitForApproval(from: PeerId): Promise<void> {
    const { table, events } = this.#context.userLookups.pins
    const { signal } = this.#closing
    const ended = Promise.withResolvers<void>()
    const awaitsApproval = () => table.withKey(from)?.change?.id === from
    const check = () => {
      if (signal.aborted || !awaitsApproval()) {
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

function isKnown(sender: Sender | undefined): boolean {
  return sender?.kind === 'user' || sender?.kind === 'guest' || sender?.kind === 'replaced'
}

function isAdmitted(sender: Sender | undefined, { storedAtMs }: InboxMessage): boolean {
  if (sender?.kind !== 'replaced') {
    return isKnown(sender)
  }

  // Only a mailbox records when it stored a message. One that came over a link has no such time, so
  // it cannot show that it was sent before the key was replaced.
  return storedAtMs !== undefined && storedAtMs < sender.replacedAtMs
}

function confirmedUserId(sender: Sender | undefined): string | undefined {
  return sender?.kind === 'user' || sender?.kind === 'replaced' ? sender.userId : undefined
}
