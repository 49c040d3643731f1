// The *leader* is the one tab of a device that handles mail for all of them. mail.ts creates this
// class when its tab is elected. It loads all its state from storage, and wires the parts together.
//
// Outgoing messages wait in `Unaddressed` until we know the recipient's peer id, and then in
// `MailOutbox`. From there, `EnvelopeWriter` takes them to a mailbox.
// Incoming ones go from `Mailboxes` through `EnvelopeReader` to `Inbox`.
//
// All tabs, including this one, talk to the leader through `receive`, and hear from it through
// `announce` (tab-messages.ts).

import type { DeviceCredentials } from '../../protocol/core/access/device-key.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import type { StoredInbox } from '../../protocol/mail/inbox/types.ts'
import type { StoredOutbox } from '../../protocol/mail/outbox/machine.ts'
import type { FeatureHost, Storage } from '../core/index.ts'
import type { Users } from '../users/index.ts'
import { DeviceLists } from './device-lists.ts'
import { EnvelopeReader } from './envelope-reader.ts'
import { EnvelopeWriter } from './envelope-writer.ts'
import { Inbox } from './inbox.ts'
import type { LeaderContext } from './leader-context.ts'
import { MailboxAccess } from './mailbox-access.ts'
import { Mailboxes } from './mailboxes.ts'
import { MailOutbox } from './outbox.ts'
import { Receipts } from './receipts.ts'
import { MailState } from './state.ts'
import {
  IN_MESSAGES,
  IN_PARTS,
  IN_SEQUENCES,
  OUT_MESSAGES,
  OUT_SEQUENCES,
  RECEIPTS,
  type StoredReceipt,
  type StoredUnaddressed,
  UNADDRESSED,
} from './storage.ts'
import type {
  FromLeader,
  OutgoingMail,
  PeerTab,
  ToLeader,
  UnaddressedMail,
} from './tab-messages.ts'
import { Unaddressed } from './unaddressed.ts'
import type { UserLookups } from './user-lookups.ts'

export interface LeaderOptions {
  readonly host: FeatureHost
  readonly users: Users
  readonly userLookups: UserLookups
  readonly device: PeerId
  /** Refuses our commits once another tab leads. */
  readonly storage: Storage
  /** Sends a message to all tabs, including this one. */
  announce(message: FromLeader): void
  isBlocked(peer: PeerId): Promise<boolean>
  /** The leader's state in memory may be wrong, so this leader must be discarded. */
  onFatalError(problem: unknown): void
}

interface StoredState {
  readonly state: MailState
  readonly deviceCredentials: DeviceCredentials
  readonly receipts: readonly StoredReceipt[]
  readonly unaddressed: readonly StoredUnaddressed[]
  readonly outbox: StoredOutbox
  readonly inbox: StoredInbox
}

async function loadStoredState(options: LeaderOptions): Promise<StoredState> {
  const { host, users, device, storage } = options
  const me = { id: host.self.bytes, key: host.self.key }
  const { dateMs } = host.edge.clock

  return {
    state: await MailState.open(host.suite, me, storage, parsePeerId(device), dateMs),
    deviceCredentials: await users.deviceCredentials(),
    receipts: await RECEIPTS.read(storage),
    unaddressed: await UNADDRESSED.read(storage),
    outbox: {
      sequences: await OUT_SEQUENCES.read(storage),
      messages: await OUT_MESSAGES.read(storage),
    },
    inbox: {
      sequences: await IN_SEQUENCES.read(storage),
      parts: await IN_PARTS.read(storage),
      messages: await IN_MESSAGES.read(storage),
    },
  }
}

export class Leader {
  readonly mailboxes: Mailboxes
  readonly inbox: Inbox
  readonly #context: LeaderContext
  readonly #mailboxAccess: MailboxAccess
  readonly #receipts: Receipts
  readonly #outbox: MailOutbox
  readonly #unaddressed: Unaddressed
  readonly #reader: EnvelopeReader
  /** The requests in flight, for which `flushAcks` waits. */
  readonly #requestsInFlight = new Set<Promise<unknown>>()

  static async open(options: LeaderOptions): Promise<Leader> {
    const [stored] = await Promise.all([loadStoredState(options), options.host.edge.clock.ready()])
    return new Leader(options, stored)
  }

  /** The parts refer to each other through callbacks. None runs before the constructor is done. */
  private constructor(options: LeaderOptions, stored: StoredState) {
    const { host, isBlocked, onFatalError } = options
    const { state } = stored

    this.mailboxes = this.#createMailboxes(options, stored)
    this.#mailboxAccess = new MailboxAccess(host, state, () => this.mailboxes.edges)
    const context = this.#createContext(options, state)
    this.#context = context

    const receipts = new Receipts(context, stored.receipts)
    const outbox = new MailOutbox(context, stored.outbox, receipts)
    this.#receipts = receipts
    this.#outbox = outbox
    this.#unaddressed = new Unaddressed(context, stored.unaddressed, outbox, receipts)

    const inbox = new Inbox(context, stored.inbox, () => this.#reader.resume())
    this.inbox = inbox
    this.#reader = new EnvelopeReader(context, {
      inbox,
      outbox,
      isBlocked,
      onFatalError,
      deleteEnvelopes: (ids, unreadable) => this.mailboxes.acknowledge(ids, unreadable),
    })
  }

  #createMailboxes({ host, users, announce }: LeaderOptions, stored: StoredState): Mailboxes {
    return new Mailboxes(host, stored.state, stored.deviceCredentials, {
      onUserDenied: ({ code, reason, message, hint }) =>
        this.#outbox.dispatch({ kind: 'failQueued', failure: { code, reason, message, hint } }),
      onSocketRefused: (error) => users.closeIfFatal(error),
      onDeviceReplaced: (replacement) => announce({ kind: 'deviceReplaced', replacement }),
      onConnected: () => this.retryNow(),
      onEmptied: () => this.#outbox.dispatch({ kind: 'mailboxEmptied' }),
      onEnvelopes: (envelopes) => this.#reader.read(envelopes),
    })
  }

  #createContext(options: LeaderOptions, state: MailState): LeaderContext {
    const { host, users, userLookups, announce } = options
    const edges = () => this.mailboxes.edges
    const deviceLists = new DeviceLists(edges)

    return {
      host,
      users,
      userLookups,
      state,
      deviceLists,
      edges,
      announce,
      writer: new EnvelopeWriter(host, state, this.#mailboxAccess),
      startInBackground: (work) => this.#trackRequest(work),
      startAfterCommit: (work) => state.journal.afterCommit(() => this.#trackRequest(work())),
    }
  }

  /** The ids of the messages that have not yet reached a device or a mailbox. */
  get queuedIds(): string[] {
    return [...this.#outbox.listIds('queued'), ...this.#unaddressed.ids]
  }

  /** The number of messages that are in a mailbox, and that no device has acknowledged yet. */
  get unconfirmedCount(): number {
    return this.#outbox.listIds('sent').length
  }

  /** Returns true if the edge has told us that the peer has never had a device. */
  lacksMailbox(peer: PeerId): boolean {
    return this.#context.deviceLists.lacksMailbox(peer)
  }

  start(): void {
    this.mailboxes.start()
    this.#outbox.start()
    this.retryNow()
  }

  /** Ends all backoffs, because the network or the edge may be back. */
  retryNow(): void {
    this.#unaddressed.retry()
    this.#outbox.dispatch({ kind: 'networkChanged' })
    this.inbox.sendAcksNow()
  }

  receive(message: ToLeader): void {
    const { host, announce } = this.#context

    switch (message.kind) {
      case 'send':
        return this.#send(message.mail)

      case 'cancel':
        this.#unaddressed.delete(message.id)
        return this.#outbox.dispatch(message)

      case 'messageFinished':
        this.inbox.finishMessage(message)
        return this.#reader.resume() // The reader pauses while the inbox is full.

      case 'messageUnclaimed':
        return this.inbox.markUnclaimed(message)

      case 'replayMessages':
        return this.inbox.replay()

      case 'replayReceipts':
        return this.#receipts.replay(message.channel)

      case 'deleteReceipt':
        return this.#receipts.delete(message.receiptNumber)

      case 'checkNoMailClaim':
        // This can last as long as an outage, so a closing client must not wait for it.
        this.#checkNoMailClaim(message.tab).catch(host.report.failure('checking a peer'))
        return

      case 'flushAcks':
        void this.flushAcks().then(() => announce({ kind: 'acksFlushed' }))
    }
  }

  /** Mails the pending acknowledgements, and waits for the requests that are in flight. */
  async flushAcks(): Promise<void> {
    // Messages may arrive or be handled while an acknowledgement is in flight, which makes another
    // one due. The second round sends those.
    for (let round = 0; round < 2; round++) {
      this.inbox.sendAcksNow()
      await this.#context.state.journal.committed()
      await Promise.all(this.#requestsInFlight)
    }
  }

  /** Leaves further envelopes in the mailbox, for a client that is about to close. */
  stopReading(): void {
    this.#reader.close()
  }

  /** Stops at once, and resolves when the last changes have been committed. */
  close(): Promise<void> {
    this.stopReading()
    this.mailboxes.close()
    this.#mailboxAccess.close()
    this.#unaddressed.close()
    this.#outbox.close()
    this.inbox.close()

    return this.#context.state.journal.close()
  }

  #trackRequest(work: Promise<unknown>): void {
    const tracked = work
      .catch(this.#context.host.report.failure('sending'))
      .finally(() => this.#requestsInFlight.delete(tracked))
    this.#requestsInFlight.add(tracked)
  }

  async #checkNoMailClaim(tab: PeerTab): Promise<void> {
    const { deviceLists, userLookups, announce } = this.#context

    const mayBeRemoved = await deviceLists.mayBeRemoved(tab, userLookups.pins.table)
    if (!mayBeRemoved) {
      announce({ kind: 'noMailClaimConfirmed', tab })
    }
  }

  #send(mail: OutgoingMail | UnaddressedMail): void {
    // If the edge has refused our mailbox, the user may have signed in again since.
    this.mailboxes.retryIfRefused()

    // The tab does not know the recipient's peer id, so we have to look it up.
    if (mail.to === undefined) {
      this.#unaddressed.add(mail)
      return
    }

    // Earlier messages to this user may still wait for a lookup. This one must not overtake them.
    const isQueued = this.#unaddressed.queueBehindEarlier(mail)
    if (!isQueued) {
      this.#outbox.add(mail)
    }
  }
}
