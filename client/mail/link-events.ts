// Handles what the tabs report about their *links*, the live connections over which mail can skip
// the mailbox. This runs in the *leader*, the one tab of this device that has the outbox and the
// inbox.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { LinkFrame } from '../../protocol/mail/envelope-content.ts'
import type { Via } from '../core/index.ts'
import type { EnvelopeReader } from './envelope-reader.ts'
import type { Inbox } from './inbox.ts'
import type { LeaderContext } from './leader-context.ts'
import type { MailOutbox } from './outbox.ts'
import type { MailLink } from './tab-messages.ts'

interface LinkTargets {
  readonly outbox: MailOutbox
  readonly inbox: Inbox
  readonly reader: EnvelopeReader
}

interface ReceivedFrame {
  readonly link: MailLink
  readonly via: Via
  readonly frame: LinkFrame
}

type ContentFrame = Extract<LinkFrame, { kind: 'content' }>
type AckFrame = Extract<LinkFrame, { kind: 'acknowledgement' }>

export class LinkEvents {
  readonly #context: LeaderContext
  readonly #outbox: MailOutbox
  readonly #inbox: Inbox
  readonly #reader: EnvelopeReader

  constructor(context: LeaderContext, { outbox, inbox, reader }: LinkTargets) {
    this.#context = context
    this.#outbox = outbox
    this.#inbox = inbox
    this.#reader = reader
  }

  /**
   * If we have mail or an acknowledgement for a peer that has connected, we ask the tabs to *greet*
   * it. They then exchange device ids, which opens a link for mail.
   */
  onPeerConnected(peer: PeerId): void {
    const needsLink = this.#outbox.hasMailFor(peer) || this.#inbox.owesAckTo(peer)
    if (needsLink) {
      this.#context.announce({ kind: 'greet', peer })
    }
  }

  onOpened(link: MailLink): void {
    const { host, links, userLookups } = this.#context
    const { peer, device } = link

    if (device === undefined) {
      // This can last as long as an outage, so nothing may wait for it.
      this.#checkEphemeralClaim(link).catch(host.report.failure('checking a link'))
      return
    }

    // The room has told us the peer's user id, but only a directory lookup stores it on this
    // device. We look it up now, so that we can reply to that user later while offline.
    if (link.userId !== undefined) {
      void userLookups.tryFindUserId(peer)
    }

    links.add(link)
    this.#outbox.dispatch({ kind: 'linkOpened', to: peer, device })
    this.#inbox.dispatch({ kind: 'linkOpened', from: peer })
  }

  onClosed(link: MailLink): void {
    const { links } = this.#context
    const { peer, device } = link
    links.delete(link)

    if (device === undefined) {
      return
    }

    // Another tab may still have a link to the same device. We then report that link as new, so
    // that the outbox resends what was in flight on the closed one.
    const hasOtherLink = links.find(peer, device) !== undefined
    this.#outbox.dispatch({ kind: hasOtherLink ? 'linkOpened' : 'linkClosed', to: peer, device })
  }

  /** The tabs handle the other kinds of frame themselves. */
  onFrame({ link, via, frame }: ReceivedFrame): void {
    switch (frame.kind) {
      case 'content':
        return this.#onContent(link, via, frame)

      case 'acknowledgement':
        return this.#onAcknowledgement(link, via, frame)

      case 'ackConfirmed':
        return this.#inbox.dispatch({ ...frame, from: link.peer })
    }
  }

  /**
   * A link without a device id claims that the peer has no persistent identity, and thus no
   * mailbox. If we believe that, we tell the tabs, whose messages to that peer then bypass mail.
   */
  async #checkEphemeralClaim(link: MailLink): Promise<void> {
    const { links, announce } = this.#context
    if (await links.mayBelieveEphemeralClaim(link)) {
      announce({ kind: 'peerIsEphemeral', link })
    }
  }

  #onContent(link: MailLink, via: Via, frame: ContentFrame): void {
    const { peer, device } = link
    const { part } = frame

    // An honest peer sends content only from a device, and always with a part of a message.
    if (part === undefined || device === undefined) {
      return
    }

    // The key to the sender's mailbox is stored, and a view would keep the whole frame in memory.
    const accessKey = frame.accessKey?.slice()
    this.#reader.readFromLink({ from: peer, device, via, accessKey, part })
  }

  #onAcknowledgement(link: MailLink, via: Via, frame: AckFrame): void {
    const { state, announce } = this.#context
    const { ackKey, acknowledgement } = frame
    this.#outbox.dispatch({ kind: 'ackReceived', ...acknowledgement, ackKey, via })

    // Unless we confirm an acknowledgement, the peer also sends it through our mailbox. We confirm
    // it once it is on disk.
    const { sequenceId, revision } = acknowledgement
    const confirmation = { kind: 'ackConfirmed', sequenceId, revision } as const
    state.journal.afterCommit(() => announce({ kind: 'sendOnLink', link, frames: [confirmation] }))
  }
}
