// Reads incoming mail for the *leader*, the one tab of this device that runs the outbox and the
// inbox. It queues what arrives, and passes it to the inbox in batches.
//
// A message consists of one or more *parts*. A mailbox delivers each part as an encrypted
// *envelope*, which envelope-opener.ts decrypts.
//
// Decrypting advances the *session* (the ratchet state that we share with the sending device), so
// an envelope cannot be decrypted twice. We therefore commit each batch of parts together with the
// new session states, and only then let the mailbox delete the envelopes.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { Arrival } from '../../protocol/mail/inbox/types.ts'
import type { ReceivedEnvelope } from '../../protocol/mail/mailbox-client.ts'
import { EnvelopeOpener, type IncomingPart } from './envelope-opener.ts'
import type { Inbox } from './inbox.ts'
import type { LeaderContext } from './leader-context.ts'
import type { MailOutbox } from './outbox.ts'
import type { Changes } from './storage.ts'

/** Maximum number of envelopes in one commit. */
const BATCH_MAX = 64

export interface ReaderPort {
  readonly inbox: Inbox
  readonly outbox: MailOutbox
  isBlocked(peer: PeerId): Promise<boolean>
  /** Deletes envelopes from the mailbox. It is called once their contents have been committed. */
  deleteEnvelopes(envelopeIds: readonly Uint8Array[], unreadableIds: readonly Uint8Array[]): void
  /** Reading failed partway, so the state in memory must be discarded. */
  onFatalError(problem: unknown): void
}

export class EnvelopeReader {
  readonly #context: LeaderContext
  readonly #port: ReaderPort
  readonly #opener: EnvelopeOpener
  readonly #envelopes: ReceivedEnvelope[] = []
  #isReading = false
  #isClosed = false

  constructor(context: LeaderContext, port: ReaderPort) {
    this.#context = context
    this.#port = port
    this.#opener = new EnvelopeOpener(context, port.outbox)
  }

  read(envelopes: readonly ReceivedEnvelope[]): void {
    this.#envelopes.push(...envelopes)
    this.resume()
  }

  /**
   * Reads batches until nothing is left. Reading pauses while the inbox is full. The queue still
   * stays bounded, because a mailbox sends only a limited number of unacknowledged envelopes.
   */
  resume(): void {
    const hasWork = this.#envelopes.length > 0
    if (!hasWork || this.#isReading || this.#isClosed || !this.#port.inbox.hasRoom) {
      return
    }

    void this.#readBatchAndResume()
  }

  close(): void {
    this.#isClosed = true
  }

  async #readBatchAndResume(): Promise<void> {
    this.#isReading = true

    try {
      await this.#context.state.exclusively(() => this.#readBatch())
    } catch (problem) {
      // `#isReading` stays set, because nothing more may be read with this state.
      this.#port.onFatalError(problem)
      return
    }

    this.#isReading = false
    this.resume()
  }

  /** Decrypts a batch, commits it together with the sessions, and then releases its envelopes. */
  async #readBatch(): Promise<void> {
    const { state } = this.#context
    const changes: Changes = new Map()
    const parts: IncomingPart[] = []
    const envelopes = this.#envelopes.splice(0, BATCH_MAX)
    const unreadableIds: Uint8Array[] = []

    for (const envelope of envelopes) {
      const result = await this.#opener.open(envelope, changes)
      if (result.kind === 'unreadable') {
        unreadableIds.push(envelope.id.slice())
      } else if (result.kind === 'part') {
        parts.push(result.incoming)
      }
    }

    // If another tab has become the leader, envelopes may be unreadable only because our keys are
    // stale. We must not report them then.
    if (unreadableIds.length > 0) {
      await state.assertStillLeader()
    }

    const arrivals = await this.#markBlocked(parts)
    if (this.#isClosed) {
      return
    }

    // The inbox writes the parts to the same journal, which makes one atomic commit of all writes
    // that have no `await` between them.
    state.journal.write(changes)
    this.#port.inbox.dispatch({ kind: 'arrived', arrivals })
    await state.journal.committed()

    const handledIds = envelopes.map(({ id }) => id.slice())
    this.#port.deleteEnvelopes(handledIds, unreadableIds)
  }

  async #markBlocked(parts: readonly IncomingPart[]): Promise<Arrival[]> {
    const blocked = new Set<PeerId>()
    for (const peer of new Set(parts.map(({ from }) => from))) {
      if (await this.#port.isBlocked(peer)) {
        blocked.add(peer)
      }
    }

    return parts.map((part) => ({ ...part, isBlocked: blocked.has(part.from) }))
  }
}
