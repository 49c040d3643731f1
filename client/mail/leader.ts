// The *leader* is the one tab of a device that handles mail for all of them. mail.ts creates this
// class when its tab is elected. It loads all its state from storage, and wires the parts together.
//
// Outgoing messages go from `Outbox` through `EnvelopeWriter` to a peer's mailbox, or through
// `DeviceLinks` over a link. `Unaddressed` holds them first if their user has not been looked up.
// Incoming ones go from `Mailboxes`, or from a link, through `EnvelopeReader` to `Inbox`.
//
// All tabs, including this one, talk to the leader through `receive`, and hear from it through
// `announce` (tab-messages.ts).

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import type { Storage } from '../core/index.ts'
import { DeviceLinks } from './device-links.ts'
import { DeviceLists } from './device-lists.ts'
import { EnvelopeReader, type ReaderPort } from './envelope-reader.ts'
import { EnvelopeWriter } from './envelope-writer.ts'
import { Inbox } from './inbox.ts'
import type { LeaderContext } from './leader-context.ts'
import { MailboxAccess } from './mailbox-access.ts'
import { Mailboxes } from './mailboxes.ts'
import { Outbox } from './outbox.ts'
import { Receipts } from './receipts.ts'
import { MailState } from './state.ts'
import {
  IN_MESSAGES,
  IN_PARTS,
  IN_SEQUENCES,
  OUT_MESSAGES,
  OUT_SEQUENCES,
  RECEIPTS,
  UNADDRESSED,
} from './storage.ts'
import type { MailLink, OutgoingMessage, ToLeader, UnaddressedMessage } from './tab-messages.ts'
import { Unaddressed } from './unaddressed.ts'

export interface LeaderOptions
  extends Pick<LeaderContext, 'host' | 'users' | 'userLookups' | 'announce'>,
    Pick<ReaderPort, 'isBlocked' | 'onFatalError'> {
  readonly device: PeerId
  /** Refuses our commits once another tab leads. */
  readonly storage: Storage
}

async function loadStoredState({ host, users, device, storage }: LeaderOptions) {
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
  readonly deviceLists: DeviceLists
  readonly outbox: Outbox
  readonly unaddressed: Unaddressed
  readonly inbox: Inbox
  readonly #context: LeaderContext
  readonly #access: MailboxAccess
  readonly #reader: EnvelopeReader
  readonly #receipts: Receipts
  /** The requests in flight, for which `flush` waits. */
  readonly #requestsInFlight = new Set<Promise<unknown>>()

  static async open(options: LeaderOptions): Promise<Leader> {
    const [stored] = await Promise.all([loadStoredState(options), options.host.edge.clock.ready()])
    return new Leader(options, stored)
  }

  private constructor(options: LeaderOptions, stored: Awaited<ReturnType<typeof loadStoredState>>) {
    const { host, userLookups, users, announce, isBlocked, onFatalError } = options
    const { state } = stored
    this.mailboxes = new Mailboxes(host, state, stored.deviceCredentials, {
      onUserDenied: ({ code, reason, message, hint }) =>
        this.outbox.dispatch({ kind: 'failQueued', failure: { code, reason, message, hint } }),
      onSocketRefused: (error) => users.closeIfFatal(error),
      onDeviceReplaced: (replacement) => announce({ kind: 'deviceReplaced', replacement }),
      onConnected: () => this.retryNow(),
      onEmptied: () => this.outbox.dispatch({ kind: 'mailboxEmptied' }),
      onEnvelopes: (envelopes) => this.#reader.read(envelopes),
    })

    const edges = () => this.mailboxes.edges
    const deviceLists = new DeviceLists(edges)
    this.deviceLists = deviceLists
    this.#access = new MailboxAccess(host, state, edges)
    this.#context = {
      host,
      users,
      userLookups,
      state,
      deviceLists,
      edges,
      announce,
      writer: new EnvelopeWriter(host, state, this.#access),
      links: new DeviceLinks({ host, userLookups, deviceLists, announce }),
      startAfterCommit: (work) => state.journal.afterCommit(() => this.#track(work())),
    }

    this.#receipts = new Receipts(this.#context, stored.receipts)
    this.outbox = new Outbox(this.#context, stored.outbox, this.#receipts)
    this.unaddressed = new Unaddressed(
      this.#context,
      stored.unaddressed,
      this.outbox,
      this.#receipts,
    )

    this.inbox = new Inbox(this.#context, stored.inbox, () => this.#reader.resume())
    this.#reader = new EnvelopeReader(this.#context, {
      inbox: this.inbox,
      outbox: this.outbox,
      isBlocked,
      onFatalError,
      deleteEnvelopes: (ids, unreadable) => this.mailboxes.delete(ids, unreadable),
    })
  }

  start(): void {
    this.mailboxes.start()
    this.outbox.start()
    this.retryNow()
  }

  /** Ends all backoffs, because the network or the edge may be back. */
  retryNow(): void {
    this.unaddressed.retry()
    this.outbox.dispatch({ kind: 'networkChanged' })
    this.inbox.dispatch({ kind: 'flush' })
  }

  receive(message: ToLeader): void {
    const { announce } = this.#context

    switch (message.kind) {
      case 'send':
        return this.#send(message.message)

      case 'cancel':
        this.unaddressed.delete(message.id)
        return this.outbox.dispatch(message)

      case 'messageFinished':
        this.inbox.finishMessage(message)
        return this.#reader.resume()

      case 'messageUnclaimed':
        return this.inbox.markUnclaimed(message)

      case 'replayMessages':
        return this.inbox.replay()

      case 'replayReceipts':
        return this.#receipts.replay(message.channel)

      case 'deleteReceipt':
        return this.#receipts.delete(message.order)

      case 'peerConnected':
        return this.#onPeerConnected(message.peer)

      case 'linkOpened':
        return this.#onLinkOpened(message.link)

      case 'linkClosed':
        return this.#onLinkClosed(message.link)

      case 'frameReceived':
        return this.#onLinkFrame(message)

      case 'flush':
        void this.flush().then(() => announce({ kind: 'flushed' }))
    }
  }

  /** Mails the pending acknowledgements, and waits for the requests that are in flight. */
  async flush(): Promise<void> {
    // Messages may arrive or be handled while an acknowledgement is in flight, which makes another
    // one due. The second round sends those.
    for (let round = 0; round < 2; round++) {
      this.inbox.dispatch({ kind: 'flush' })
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
    this.#access.close()
    this.unaddressed.close()
    this.outbox.close()
    this.inbox.close()

    return this.#context.state.journal.close()
  }

  #track(work: Promise<unknown>): void {
    const tracked = work
      .catch(this.#context.host.report.failure('sending'))
      .finally(() => this.#requestsInFlight.delete(tracked))
    this.#requestsInFlight.add(tracked)
  }

  #send(message: OutgoingMessage | UnaddressedMessage): void {
    this.mailboxes.retryRefused()

    if (message.to === undefined) {
      this.unaddressed.add(message)
      return
    }

    const isQueued = this.unaddressed.queueBehindEarlier(message)
    if (!isQueued) {
      this.outbox.add(message)
    }
  }

  // ---- links ------------------------------------------------------------------------------------

  /**
   * Called when a peer has connected to one of our tabs. If we have mail or an acknowledgement for
   * it, we ask the tabs to *greet* it: they exchange device ids, which lets the link carry mail.
   */
  #onPeerConnected(peer: PeerId): void {
    const needsLink = this.outbox.machine.hasMailFor(peer) || this.inbox.machine.owesAckTo(peer)
    if (needsLink) {
      this.#context.announce({ kind: 'greet', peer })
    }
  }

  #onLinkOpened(link: MailLink): void {
    const { links, userLookups, announce } = this.#context
    const { peer, device } = link

    // A link without a device id claims that the peer has no persistent identity, and thus no
    // mailbox. Once that is confirmed, we tell the tabs, whose messages to that peer bypass mail.
    if (device === undefined) {
      const checking = links.isEphemeral(link).then((isConfirmed) => {
        if (isConfirmed) {
          announce({ kind: 'peerIsEphemeral', link })
        }
      })

      this.#track(checking)
      return
    }

    // The room has told us the peer's user id, but only a directory lookup stores it on this
    // device. We look it up now, so that we can reply to that user later while offline.
    if (link.userId !== undefined) {
      void userLookups.tryFindUserId(peer)
    }

    links.add(link)
    this.outbox.dispatch({ kind: 'linkOpened', to: peer, device })
    this.inbox.dispatch({ kind: 'linkOpened', from: peer })
  }

  #onLinkClosed(link: MailLink): void {
    const { links } = this.#context
    const { peer, device } = link
    links.delete(link)

    if (device !== undefined) {
      // Another tab may still have a link to the same device.
      const kind = links.find(peer, device) ? 'linkOpened' : 'linkClosed'
      this.outbox.dispatch({ kind, to: peer, device })
    }
  }

  #onLinkFrame({ link, via, frame }: Extract<ToLeader, { kind: 'frameReceived' }>): void {
    const { state, announce } = this.#context
    const { peer, device } = link

    if (frame.kind === 'content' && frame.part !== undefined && device !== undefined) {
      const accessKey = frame.accessKey?.slice()
      this.#reader.readFromLink({ from: peer, device, via, accessKey, part: frame.part })
    } else if (frame.kind === 'ackConfirmed') {
      this.inbox.dispatch({ ...frame, from: peer })
    } else if (frame.kind === 'acknowledgement') {
      const { ackKey, acknowledgement } = frame
      const { sequenceId, revision } = acknowledgement
      this.outbox.dispatch({ kind: 'ackReceived', ...acknowledgement, ackKey, via })

      // Unless we confirm an acknowledgement with `ackConfirmed`, the peer also sends it through
      // our mailbox. We confirm it once it is on disk.
      state.journal.afterCommit(() =>
        announce({
          kind: 'sendOnLink',
          link,
          frames: [{ kind: 'ackConfirmed', sequenceId, revision }],
        }),
      )
    }
  }
}
