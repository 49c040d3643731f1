// Runs the inbox's state machine (protocol/mail/inbox/) and performs its effects. This happens in
// the *leader*, the one tab of this device that stores mail. Messages come from envelope-reader.ts,
// pass the check in sender-check.ts, and are then offered to all tabs.
//
// A message reaches the application, and an acknowledgement its sender, only once the machine's
// changes are on disk. A *sequence* is the numbered messages from one device at one priority, and
// each acknowledgement covers a whole sequence.

import { InboxMachine } from '../../protocol/mail/inbox/machine.ts'
import type {
  InboxEffect,
  InboxInput,
  InboxMessage,
  StoredInbox,
} from '../../protocol/mail/inbox/types.ts'
import { MachineRunner } from '../core/index.ts'
import type { LeaderContext } from './leader-context.ts'
import { SenderCheck } from './sender-check.ts'
import { IN_MESSAGES, IN_PARTS, IN_SEQUENCES } from './storage.ts'
import type { ToLeader } from './tab-messages.ts'

type AckEffect = Extract<InboxEffect, { kind: 'sendAckByLink' | 'sendAckByMail' }>

/** How many messages that one tab has handled are kept for a late listener in another. */
const RECENTLY_HANDLED_MAX = 1_000

export class Inbox {
  readonly machine: InboxMachine
  readonly #context: LeaderContext
  readonly #runner: MachineRunner<InboxInput, InboxEffect>
  readonly #senderCheck: SenderCheck
  /** The messages that the tabs have been given, each with its sender's user. */
  readonly #offered = new Map<InboxMessage, string | undefined>()
  /**
   * The newest acknowledgement of each sequence that is about to be sent over a link, by the
   * sequence's `ackKey`. They are cumulative, so if one commit releases several, we send only the
   * last.
   */
  readonly #linkAcks = new Map<string, AckEffect>()
  readonly #recentlyHandled: Pick<InboxMessage, 'from' | 'id'>[] = []
  /** The number of handled messages whose deletion has not been committed yet. */
  #uncommittedDeletions = 0

  /** `onSpaceFreed` is called when a message has left the inbox without reaching a tab. */
  constructor(context: LeaderContext, stored: StoredInbox, onSpaceFreed: () => void) {
    this.#context = context
    this.machine = new InboxMachine(stored, context.host.edge.clock.dateMs)
    this.#runner = new MachineRunner(this.machine, (effect) => this.#perform(effect))
    this.#senderCheck = new SenderCheck(context, {
      admit: (message, userId) => this.#offer(message, userId),
      // The machine lets other mail pass a held message, just like one that has no listener.
      hold: (message) => this.dispatch({ kind: 'unclaimed', message }),
      refuse: (message) => {
        context.host.report.dropped('stranger')
        this.dispatch({ kind: 'finished', message, status: 'refused' })
        context.state.journal.afterCommit(onSpaceFreed)
      },
    })
  }

  /** The number of messages that would be delivered again after a crash. */
  get size(): number {
    return this.machine.size + this.#uncommittedDeletions
  }

  dispatch(input: InboxInput): void {
    this.#runner.dispatch(input)
  }

  /** The first tab that handles or refuses a message decides its outcome. */
  finishMessage({ from, id, status }: Extract<ToLeader, { kind: 'messageFinished' }>): void {
    for (const message of this.#offered.keys()) {
      if (message.from === from && message.id === id) {
        this.#offered.delete(message)
        this.dispatch({ kind: 'finished', message, status })

        this.#uncommittedDeletions += 1
        this.#context.state.journal.afterCommit(() => {
          this.#uncommittedDeletions -= 1
          this.#rememberHandled({ from, id })
        })
      }
    }
  }

  /** A tab has no listener for this message's channel, so other mail may pass the message. */
  markUnclaimed({ from, id }: Extract<ToLeader, { kind: 'messageUnclaimed' }>): void {
    for (const message of this.#offered.keys()) {
      if (message.from === from && message.id === id) {
        this.dispatch({ kind: 'unclaimed', message })
      }
    }
  }

  /** Offers the unhandled messages again, for a tab that has just opened. */
  replay(): void {
    for (const [message, userId] of this.#offered) {
      this.#offer(message, userId)
    }
  }

  close(): void {
    this.#senderCheck.close()
    this.#runner.stop()
  }

  #perform(effect: InboxEffect): void {
    const { host, state, startAfterCommit, announce } = this.#context

    switch (effect.kind) {
      case 'saveSequence':
        return IN_SEQUENCES.write(state.journal, effect.key, effect.value)

      case 'deleteSequence':
        return IN_SEQUENCES.delete(state.journal, effect.key)

      case 'savePart':
        return IN_PARTS.write(state.journal, effect.key, effect.value)

      case 'deletePart':
        return IN_PARTS.delete(state.journal, effect.key)

      case 'saveMessage':
        return IN_MESSAGES.write(state.journal, effect.key, effect.value)

      case 'deleteMessage':
        return IN_MESSAGES.delete(state.journal, effect.key)

      case 'deliver':
        return state.journal.afterCommit(() => this.#senderCheck.check(effect.message))

      case 'evict': {
        const { from, id } = effect.message
        return state.journal.afterCommit(() => {
          this.#senderCheck.evict(effect.message)
          announce({ kind: 'evict', from, id })
        })
      }

      case 'sendAckByLink':
        return startAfterCommit(() => this.#sendAckByLink(effect))

      case 'sendAckByMail':
        return startAfterCommit(() => this.#sendAckByMail(effect))

      case 'dropped':
        return host.report.dropped(effect.reason)
    }
  }

  /**
   * A message that one tab has handled stays in memory in the other tabs, in case they add a
   * listener. A tab that never does would keep all mail, so we tell the tabs to drop the oldest
   * messages beyond `RECENTLY_HANDLED_MAX`.
   */
  #rememberHandled(handled: Pick<InboxMessage, 'from' | 'id'>): void {
    this.#recentlyHandled.push(handled)

    const excess = Math.max(0, this.#recentlyHandled.length - RECENTLY_HANDLED_MAX)
    for (const oldest of this.#recentlyHandled.splice(0, excess)) {
      this.#context.announce({ kind: 'evict', ...oldest })
    }
  }

  #offer(message: InboxMessage, userId: string | undefined): void {
    const { from, id, data, via } = message
    this.#offered.set(message, userId)
    this.#context.announce({
      kind: 'deliver',
      message: { from, userId, id, data, via, isStored: true },
    })
  }

  async #sendAckByLink(effect: AckEffect): Promise<void> {
    const { sequence, acknowledgement } = effect
    const { from, device, ackKey } = sequence

    // Wait until the other acknowledgements of this commit have had a chance to replace this one.
    this.#linkAcks.set(ackKey, effect)
    await Promise.resolve()

    if (this.#linkAcks.get(ackKey) !== effect) {
      return
    }

    this.#linkAcks.delete(ackKey)
    const frame = { kind: 'acknowledgement', ackKey, acknowledgement } as const
    await this.#context.links.send({ to: from, device }, [frame])
  }

  async #sendAckByMail({ sequence, acknowledgement }: AckEffect): Promise<void> {
    const { from, id, revision } = sequence
    try {
      const next = await this.#context.writer.putAcknowledgement(sequence, acknowledgement)
      if (next === 'done') {
        this.dispatch({ kind: 'ackConfirmed', from, sequenceId: id, revision })
      }
    } finally {
      this.dispatch({ kind: 'ackAttemptEnded', from, sequenceId: id })
    }
  }
}
