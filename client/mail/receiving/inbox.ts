// Runs the inbox's state machine (protocol/mail/inbox/) in the leader, and performs its effects. A
// message goes through these stages:
//
// 1. The machine stores it, and releases it with a `deliver` effect when its turn has come.
// 2. `SenderCheck` admits it once its sender is known, or refuses it.
// 3. We offer it to all tabs. While it is unclaimed, later mail may overtake it.
// 4. A tab finishes it, by handling or refusing it, and the machine deletes it.
//
// A message reaches the application, and an acknowledgement its sender, only once the machine's
// changes are on disk.

import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { InboxMachine } from '../../../protocol/mail/inbox/machine.ts'
import type {
  InboxEffect,
  InboxInput,
  InboxMessage,
  StoredInbox,
} from '../../../protocol/mail/inbox/types.ts'
import { MachineRunner } from '../../core/index.ts'
import type { LeaderContext } from '../context.ts'
import { IN_MESSAGES, IN_PARTS, IN_SEQUENCES } from '../storage.ts'
import type { ToLeader } from '../tabs/messages.ts'
import { SenderCheck } from './sender-check.ts'

type AckEffect = Extract<InboxEffect, { kind: 'sendAck' }>

/** How many messages that one tab has finished are kept for a late listener in another. */
const RECENTLY_FINISHED_MAX = 1_000

export class Inbox {
  readonly #machine: InboxMachine
  readonly #context: LeaderContext
  readonly #runner: MachineRunner<InboxInput, InboxEffect>
  readonly #senderCheck: SenderCheck
  /** The messages that the tabs have been given, each with its sender's user id, if any. */
  readonly #offered = new Map<InboxMessage, string | undefined>()
  readonly #recentlyFinished: Pick<InboxMessage, 'from' | 'id'>[] = []
  /** The number of finished messages whose deletion has not been committed yet. */
  #uncommittedDeletions = 0

  /** `onSpaceFreed` is called when a message has left the inbox without reaching a tab. */
  constructor(context: LeaderContext, stored: StoredInbox, onSpaceFreed: () => void) {
    this.#context = context
    this.#machine = new InboxMachine(stored, context.host.edge.clock.dateMs)
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
    this.#senderCheck = new SenderCheck(context, {
      admit: (message, userId) => this.#offer(message, userId),
      // While its sender is being looked up, later mail may overtake it, as if it had no listener.
      hold: (message) => this.dispatch({ kind: 'unclaimed', message }),
      refuse: (message) => {
        context.host.report.dropped('stranger')
        this.dispatch({ kind: 'finished', message, status: 'refused' })
        context.state.writes.afterCommit(onSpaceFreed)
      },
    })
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
    this.#senderCheck.close()
    this.#runner.stop()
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
        return writes.afterCommit(() => this.#senderCheck.check(effect.message))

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
    this.#senderCheck.refuseIfHeld(message)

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
    this.#context.announce({
      kind: 'deliver',
      mail: { from, userId, id, data, via: 'mailbox', isStored: true },
    })
  }

  async #sendAck({ sequence, acknowledgement }: AckEffect): Promise<void> {
    const { from, id: sequenceId, revision } = sequence

    // The machine waits for `ackAttemptEnded`, so it must get one even if the put throws.
    let isDone = false
    try {
      isDone = await this.#context.writer.putAcknowledgement(sequence, acknowledgement)
    } finally {
      this.dispatch({ kind: 'ackAttemptEnded', from, sequenceId, revision, isDone })
    }
  }
}
