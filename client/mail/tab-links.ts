// Lets the *leader* (the one tab of this device that runs the outbox and the inbox) send and
// receive mail over this tab's links. Every tab has one `TabLinks`, which reports its links and
// incoming frames to the leader, and sends the leader's frames.
//
// A link leads to an *endpoint*, which is one tab of a peer. Mail is addressed to devices, so
// before a link can carry it, the two endpoints *greet* each other with a `hello` frame that names
// their device. They do so only once there is mail between them.
//
// An *ephemeral* peer has no stored identity, and so no device and no mailbox. Its `hello` names no
// device. A device that its user has removed could pretend the same, so the leader checks that.

import type { Priority } from '../../protocol/core/base/priority-queue.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import {
  encodeLinkFrame,
  type LinkFrame,
  tryDecodeLinkFrame,
} from '../../protocol/mail/envelope-content.ts'
import type { Endpoint, FeatureHost } from '../core/index.ts'
import { getLinks, type RouterPort } from '../core/internals.ts'
import type { MailLink, ToLeader } from './tab-messages.ts'

/** How long the first message to an endpoint waits for its greeting, before it is mailed. */
const GREETING_WAIT_MS = 2_000

interface GreetedEndpoint {
  readonly endpoint: Endpoint
  /** Resolves when we know the endpoint's device, know that it has none, or have forgotten it. */
  readonly answered: PromiseWithResolvers<void>
  /** Like `answered`, but gives up after `GREETING_WAIT_MS`. */
  answerOrTimeout?: Promise<void>
  /** Set once the endpoint has greeted us. */
  link?: MailLink
  /** True once the leader has confirmed that the peer has no persistent identity. */
  isEphemeral?: boolean
}

export interface LinksListener {
  toLeader(message: ToLeader): void
  /** The peer's application has handled a message that we sent over a link, without mail. */
  onHandled(peer: PeerId, id: string): void
}

export class TabLinks {
  readonly #host: FeatureHost
  readonly #port: RouterPort
  readonly #device: PeerId
  readonly #listener: LinksListener
  readonly #greeted = new Map<string, GreetedEndpoint>()

  constructor(host: FeatureHost, port: RouterPort, device: PeerId, listener: LinksListener) {
    this.#host = host
    this.#port = port
    this.#device = device
    this.#listener = listener
  }

  start(): void {
    this.#host.peers.requireRight('mail')
    this.#host.peers.onMessage((from, bytes) => this.#receive(from, bytes))
    this.#host.peers.onChange((endpoint, isConnected) => {
      if (isConnected) {
        this.#listener.toLeader({ kind: 'peerConnected', peer: endpoint.id })
      } else {
        this.#forget(endpoint.connectionId)
      }
    })
  }

  /** Greets the peer if it is connected, and resolves when it has had time to answer. */
  async greet(peer: PeerId): Promise<void> {
    const endpoint = this.#port.findEndpoint(peer)
    if (endpoint === undefined) {
      return
    }

    if (!this.#greeted.has(endpoint.connectionId)) {
      this.#sayHello(endpoint, { wantsReply: true })
    }

    const greeted = this.#remember(endpoint)
    greeted.answerOrTimeout ??= withDeadline(greeted.answered.promise, GREETING_WAIT_MS, () => {})
    await greeted.answerOrTimeout
  }

  /**
   * Reports this tab's links to a new leader. It also greets each peer again, which makes the peer
   * resend the frames that the old leader may have dropped.
   */
  reportToNewLeader(): void {
    for (const { endpoint, link } of this.#greeted.values()) {
      if (link !== undefined) {
        this.#listener.toLeader({ kind: 'linkOpened', link })
        this.#sayHello(endpoint, { wantsReply: false })
      }
    }

    for (const { endpoint } of getLinks(this.#host).all) {
      this.#listener.toLeader({ kind: 'peerConnected', peer: endpoint.id })
    }
  }

  hasDevice({ connectionId }: Endpoint): boolean {
    return this.#greeted.get(connectionId)?.link?.device !== undefined
  }

  isEphemeral({ connectionId }: Endpoint): boolean {
    return this.#greeted.get(connectionId)?.isEphemeral === true
  }

  markEphemeral(link: MailLink): void {
    const greeted = this.#greeted.get(link.endpoint)
    if (greeted !== undefined) {
      greeted.isEphemeral = true
      greeted.answered.resolve()
    }
  }

  /** Sends the leader's frames, unless the endpoint has left or is now another user's. */
  forward(link: MailLink, frames: readonly LinkFrame[]): void {
    const endpoint = this.#greeted.get(link.endpoint)?.endpoint
    const isUsable =
      endpoint !== undefined &&
      this.#isReachableByChannels(endpoint) &&
      endpoint.access?.userId === link.userId
    if (!isUsable) {
      this.#forget(link.endpoint)
      return
    }

    getLinks(this.#host).connect(endpoint)

    for (const frame of frames) {
      this.send(endpoint, frame)
    }
  }

  /**
   * Sends a frame. If that fails, we only stop using the link, because whatever the peer does not
   * acknowledge is sent again through its mailbox.
   */
  send(endpoint: Endpoint, frame: LinkFrame): void {
    const priority = framePriority(frame)
    this.#host.peers
      .send(endpoint, encodeLinkFrame(frame), { priority, mayHandshake: true })
      .catch(() => this.#forget(endpoint.connectionId))
  }

  /** Stops using the links to a peer, or all links. */
  release(peer?: PeerId): void {
    for (const { endpoint } of this.#greeted.values()) {
      if (peer === undefined || endpoint.id === peer) {
        this.#forget(endpoint.connectionId)
      }
    }
  }

  #receive(from: Endpoint, bytes: Uint8Array): void {
    const frame = tryDecodeLinkFrame(bytes)
    const link = this.#greeted.get(from.connectionId)?.link

    if (frame === undefined) {
      this.#host.report.dropped('malformed')
    } else if (frame.kind === 'hello') {
      this.#receiveHello(from, frame)
    } else if (frame.kind === 'handled') {
      this.#listener.onHandled(from.id, frame.id)
    } else if (!this.#isReachableByChannels(from)) {
      this.#host.report.dropped('stranger')
    } else if (link !== undefined) {
      // Only a link with a direct path has `directAliveAtMs`.
      const isDirect = getLinks(this.#host).find(from)?.directAliveAtMs !== undefined
      const via = isDirect ? 'direct' : 'relay'
      this.#listener.toLeader({ kind: 'frameReceived', link, via, frame })
    } else if (!this.#greeted.has(from.connectionId)) {
      // The endpoint still uses a link that we have forgotten, so we do not know its device. We
      // drop the frame and greet it again, which makes it resend.
      this.#remember(from)
      this.#sayHello(from, { wantsReply: true })
    }
  }

  #receiveHello(
    from: Endpoint,
    { device, wantsReply }: Extract<LinkFrame, { kind: 'hello' }>,
  ): void {
    const greeted = this.#remember(from)

    // A device id never equals its identity's id, and an endpoint cannot change its device.
    const isImpostor =
      device === from.id || (greeted.link !== undefined && greeted.link.device !== device)
    if (isImpostor) {
      this.#host.report.dropped('malformed')
      return
    }

    if (wantsReply) {
      this.#sayHello(from, { wantsReply: false })
    }

    greeted.link = {
      tab: this.#host.waypost.connectionId,
      endpoint: from.connectionId,
      peer: from.id,
      userId: from.access?.userId,
      device,
    }

    this.#listener.toLeader({ kind: 'linkOpened', link: greeted.link })

    // For an endpoint without a device, we wait until the leader calls `markEphemeral`.
    if (device !== undefined) {
      greeted.answered.resolve()
    }
  }

  #sayHello(endpoint: Endpoint, { wantsReply }: { readonly wantsReply: boolean }): void {
    this.send(endpoint, { kind: 'hello', wantsReply, device: this.#device })
  }

  /**
   * True if the application's channels can reach this endpoint. A link that exists only for another
   * feature must not carry mail, or strangers could use it to avoid the mailbox's proof of work.
   */
  #isReachableByChannels(endpoint: Endpoint): boolean {
    return this.#port.findEndpoint(endpoint)?.connectionId === endpoint.connectionId
  }

  #remember(endpoint: Endpoint): GreetedEndpoint {
    const greeted = this.#greeted.get(endpoint.connectionId) ?? {
      endpoint,
      answered: Promise.withResolvers<void>(),
    }
    this.#greeted.set(endpoint.connectionId, greeted)

    return greeted
  }

  #forget(connectionId: string): void {
    const greeted = this.#greeted.get(connectionId)
    this.#greeted.delete(connectionId)
    greeted?.answered.resolve()

    if (greeted?.link !== undefined) {
      this.#listener.toLeader({ kind: 'linkClosed', link: greeted.link })
    }
  }
}

/** Greetings and acknowledgements go ahead of all messages. */
function framePriority(frame: LinkFrame): Priority {
  if (frame.kind !== 'content') {
    return 'critical'
  }

  return frame.part?.header.priority ?? 'low'
}
