// Runs the inbox's state machine (protocol/mail/inbox/) in the leader, and performs its effects. A
// message goes through these stages:
//
// 1. The machine stores it, and releases it with a `deliver` effect when its turn has come.
// 2. We find out which user has sent it, and admit or refuse it.
// 3. We offer it to all tabs. While it is unclaimed, later mail may overtake it.
// 4. A tab finishes it, by handling or refusing it, and the machine deletes it.
//
// A message reaches the application, and an acknowledgement its sender, only once the machine's
// changes are on disk.

import { backoffMs } from '../../../protocol/core/base/backoff.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { InboxMachine } from '../../../protocol/mail/inbox/machine.ts'
import type {
  AckOutcome,
  InboxEffect,
  InboxInput,
  InboxMessage,
  StoredInbox,
} from '../../../protocol/mail/inbox/types.ts'
import type { Sender } from '../../features/users/index.ts'
import { MachineRunner } from '../../host/index.ts'
import { type LeaderContext, OrderedTasks } from '../context.ts'
import { IN_MESSAGES, IN_PARTS, IN_SEQUENCES } from '../storage.ts'
import type { ToLeader } from '../tabs/messages.ts'

type AckEffect = Extract<InboxEffect, { kind: 'sendAck' }>

/** How many messages that one tab has finished are kept for a late listener in another. */
const RECENTLY_FINISHED_MAX = 1_000

/**
 * The user directory may not know a sender yet because it is still registering its key. We give up
 * after this many `unknown` answers, which takes about a minute.
 */
const UNKNOWN_ANSWERS_MAX = 6

const RETRY_MS = 2_000
const RETRY_MAX_MS = 20_000

type SenderLookup = Sender | { readonly kind: 'lookupFailed' }

export class Inbox {
  readonly #machine: InboxMachine
  readonly #context: LeaderContext
  readonly #runner: MachineRunner<InboxInput, InboxEffect>
  readonly #onSpaceFreed: () => void
  /** The messages that the tabs have been given, each with its sender's user id, if any. */
  readonly #offered = new Map<InboxMessage, string | undefined>()
  readonly #recentlyFinished: Pick<InboxMessage, 'from' | 'id'>[] = []
  /** The number of finished messages whose deletion has not been committed yet. */
  #uncommittedDeletions = 0

  readonly #queuesBySender = new OrderedTasks()
  readonly #held = new Map<PeerId, Set<InboxMessage>>()
  readonly #closing = new AbortController()

  /** `onSpaceFreed` is called when a message has left the inbox without reaching a tab. */
  constructor(context: LeaderContext, stored: StoredInbox, onSpaceFreed: () => void) {
    this.#context = context
    this.#onSpaceFreed = onSpaceFreed
    this.#machine = new InboxMachine(stored, context.host.edge.clock.dateMs, (peer) =>
      this.#findAccount(peer),
    )
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
  }

  /** The number of messages that would be delivered again after a crash. */
  get size(): number {
    return this.#machine.size + this.#uncommittedDeletions
  }

  get hasRoom(): boolean {
    return this.#machine.hasRoom
  }

  /** Sends the pending acknowledgements, without waiting to combine them with later ones. */
  sendAcksNow(): void {
    this.dispatch({ kind: 'flush' })
  }

  dispatch(input: InboxInput): void {
    this.#runner.dispatch(input)
  }

  /** The first tab that handles or refuses a message decides its outcome. */
  finishMessage({ from, id, status }: Extract<ToLeader, { kind: 'messageFinished' }>): void {
    for (const message of this.#findOffered(from, id)) {
      this.#offered.delete(message)
      this.dispatch({ kind: 'finished', message, status })

      this.#uncommittedDeletions += 1
      this.#context.state.writes.afterCommit(() => {
        this.#uncommittedDeletions -= 1
        this.#rememberFinished({ from, id })
      })
    }
  }

  /** A tab has no listener for this message's channel, so later mail may overtake it. */
  markUnclaimed({ from, id }: Extract<ToLeader, { kind: 'messageUnclaimed' }>): void {
    for (const message of this.#findOffered(from, id)) {
      this.dispatch({ kind: 'unclaimed', message })
    }
  }

  /** Offers the unfinished messages again, for a tab that has just opened. */
  replay(): void {
    for (const [message, userId] of this.#offered) {
      this.#offer(message, userId)
    }
  }

  close(): void {
    this.#closing.abort()
    this.#runner.stop()
  }

  /**
   * A user can invent identities, so all peers without a known user share one account. Without
   * logins that would be everybody, so each peer then has its own.
   */
  #findAccount(peer: PeerId): string {
    const { host, users } = this.#context
    const userId = users.pins.table.findByKey(peer)?.userId
    if (userId !== undefined) {
      return `user ${userId}`
    }

    return host.waypost.userId === undefined ? peer : 'unknown'
  }

  *#findOffered(from: PeerId, id: string): Iterable<InboxMessage> {
    for (const message of this.#offered.keys()) {
      if (message.from === from && message.id === id) {
        yield message
      }
    }
  }

  #perform(effect: InboxEffect): void {
    const { host, state, startAfterCommit } = this.#context
    const { writes } = state

    switch (effect.kind) {
      case 'saveSequence':
        return IN_SEQUENCES.write(writes, effect.key, effect.value)

      case 'deleteSequence':
        return IN_SEQUENCES.delete(writes, effect.key)

      case 'savePart':
        return IN_PARTS.write(writes, effect.key, effect.value)

      case 'deletePart':
        return IN_PARTS.delete(writes, effect.key)

      case 'saveMessage':
        return IN_MESSAGES.write(writes, effect.key, effect.value)

      case 'deleteMessage':
        return IN_MESSAGES.delete(writes, effect.key)

      case 'deliver':
        return writes.afterCommit(() => this.#checkSender(effect.message))

      case 'evict':
        return writes.afterCommit(() => this.#evict(effect.message))

      case 'sendAck':
        return startAfterCommit(() => this.#sendAck(effect))

      case 'dropped':
        return host.report.dropped(effect.reason)
    }
  }

  /** Refuses a message to make room in a full inbox, unless a listener has taken it by now. */
  #evict(message: InboxMessage): void {
    const { from, id } = message

    // The message may still be waiting for its sender to be looked up.
    if (this.#held.get(from)?.delete(message)) {
      this.#refuse(message)
    }

    // Or it may be waiting for a listener in the tabs, which then finish it as `refused`.
    this.#context.announce({ kind: 'refuseIfUnclaimed', from, id })
  }

  /**
   * A message that one tab has finished stays in memory in the other tabs, in case they add a
   * listener. A tab that never does would keep all mail, so we tell the tabs to refuse the oldest
   * messages. Their outcome is already decided, so this only frees the tabs' copies.
   */
  #rememberFinished(finished: Pick<InboxMessage, 'from' | 'id'>): void {
    this.#recentlyFinished.push(finished)

    const excess = Math.max(0, this.#recentlyFinished.length - RECENTLY_FINISHED_MAX)
    for (const oldest of this.#recentlyFinished.splice(0, excess)) {
      this.#context.announce({ kind: 'refuseIfUnclaimed', ...oldest })
    }
  }

  #offer(message: InboxMessage, userId: string | undefined): void {
    const { from, id, data } = message
    this.#offered.set(message, userId)

    const [oldest] = this.#offered.keys()
    const followsUnfinished = message !== oldest

    this.#context.announce({
      kind: 'deliver',
      mail: { from, userId, id, data, via: 'mailbox', isStored: true, followsUnfinished },
    })
  }

  async #sendAck({ sequence, acknowledgement }: AckEffect): Promise<void> {
    const { from, id: sequenceId, revision } = sequence

    // The machine waits for `ackAttemptEnded`, so it must get one even if the put throws.
    let outcome: AckOutcome = 'failed'
    try {
      outcome = await this.#context.writer.putAcknowledgement(sequence, acknowledgement)
    } finally {
      this.dispatch({ kind: 'ackAttemptEnded', from, sequenceId, revision, outcome })
    }
  }

  // ---- checking the sender ----------------------------------------------------------------------
  //
  //   user          the key is pinned for a user       admit
  //   guest         the peer needs no user             admit
  //   replaced      the user has since got a new key   admit if stored before then, or refuse
  //   unapproved    the application must approve it    hold until it has
  //   unknown       the directory lacks the key        hold, and refuse after a minute
  //   lookupFailed  the directory did not answer       hold until it does
  //
  // A new key needs approval only if the application had verified the old one. A held message stays
  // in the inbox, so that it survives a reload, but other senders' mail can overtake it.

  #checkSender(message: InboxMessage): void {
    const { from } = message
    const lookup = this.#lookUpSender(from)

    void this.#queuesBySender.run(from, async () => {
      const sender = await lookup
      if (this.#closing.signal.aborted) {
        return
      }

      // Once one message of a sender is held, the later ones wait behind it.
      const held = this.#held.get(from)
      if (held === undefined && isAdmitted(sender, message)) {
        this.#offer(message, confirmedUserId(sender))
        return
      }

      const messages = held ?? new Set<InboxMessage>()
      messages.add(message)
      this.#held.set(from, messages)

      // While its sender is being looked up, later mail may overtake it, as if it had no listener.
      this.dispatch({ kind: 'unclaimed', message })

      // The first held message starts the lookups, whose result then applies to all of them.
      if (held === undefined) {
        void this.#admitOrRefuseHeld(from)
      }
    })
  }

  #refuse(message: InboxMessage): void {
    this.#context.host.report.dropped('stranger')
    this.dispatch({ kind: 'finished', message, status: 'refused' })
    this.#context.state.writes.afterCommit(this.#onSpaceFreed)
  }

  async #lookUpSender(from: PeerId): Promise<SenderLookup> {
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
        this.#offer(message, confirmedUserId(sender))
      } else {
        this.#refuse(message)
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
      const sender = await this.#lookUpSender(from)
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
    const { table, events } = this.#context.users.pins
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
