// Lets the *leader* (the one tab of this device that runs the outbox and the inbox) send and
// receive mail over this tab's links. Every tab has one `TabLinks`, which reports to the leader,
// and sends the leader's frames.
//
// A link leads to an *endpoint*, which is one tab of a peer. Mail is addressed to devices, so once
// there is mail between two endpoints, they greet each other with a `hello` frame that names their
// device. We then describe the link to the leader, as a `MailLink`. A greeting goes like this:
//
//   unanswered       → device           the endpoint's `hello` arrives
//   unanswered       → claimsEphemeral  its client answers that it does not run the feature `mail`
//   claimsEphemeral  → ephemeral        the leader confirms that the peer has no stored identity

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

/** How long the first message waits for an endpoint's `hello`, before it goes to the mailbox. */
const GREETING_WAIT_MS = 2_000

type GreetingState =
  /** We have no valid answer from the endpoint yet. */
  | { readonly kind: 'unanswered' }
  /** Its `hello` has named its device. */
  | { readonly kind: 'device'; readonly link: MailLink }
  /** It says that it does not run mail. It may have no stored identity, or be a removed device. */
  | { readonly kind: 'claimsEphemeral'; readonly link: MailLink }
  /** The leader has checked that claim, and the peer really has no stored identity. */
  | { readonly kind: 'ephemeral'; readonly link: MailLink }

interface Greeting {
  readonly endpoint: Endpoint
  state: GreetingState
  /** Resolves when the state is `device` or `ephemeral`, or when we forget the endpoint. */
  readonly completed: PromiseWithResolvers<void>
  /** All calls of `greet` share this, so that they wait for at most `GREETING_WAIT_MS` in total. */
  completedOrTimeout?: Promise<void>
}

export interface TabLinksListener {
  toLeader(message: ToLeader): void
  /** The peer's application has handled a message that bypassed our outbox. */
  onHandled(peer: PeerId, id: string): void
}

export class TabLinks {
  readonly #host: FeatureHost
  /** The application's channels in this tab. */
  readonly #channels: RouterPort
  readonly #device: PeerId
  readonly #listener: TabLinksListener
  /** By the connection id of the endpoint, which a `MailLink` calls `remoteTabId`. */
  readonly #greetings = new Map<string, Greeting>()

  constructor(host: FeatureHost, channels: RouterPort, device: PeerId, listener: TabLinksListener) {
    this.#host = host
    this.#channels = channels
    this.#device = device
    this.#listener = listener
  }

  start(): void {
    this.#host.peers.onAbsent((from) => this.#onMailAbsent(from))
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
    const endpoint = this.#channels.findEndpoint(peer)
    if (endpoint === undefined) {
      return
    }

    if (!this.#greetings.has(endpoint.connectionId)) {
      this.#sayHello(endpoint, { wantsReply: true })
    }

    const greeting = this.#getOrAddGreeting(endpoint)
    const completed = greeting.completed.promise
    greeting.completedOrTimeout ??= withDeadline(completed, GREETING_WAIT_MS, () => {})
    await greeting.completedOrTimeout
  }

  /**
   * Reports this tab's links to a new leader. It also greets each peer again, which makes the peer
   * resend the frames that the old leader may have dropped.
   */
  reportToNewLeader(): void {
    for (const { endpoint, state } of this.#greetings.values()) {
      if (state.kind !== 'unanswered') {
        this.#listener.toLeader({ kind: 'linkOpened', link: state.link })
        this.#sayHello(endpoint, { wantsReply: false })
      }
    }

    for (const { endpoint } of getLinks(this.#host).all) {
      this.#listener.toLeader({ kind: 'peerConnected', peer: endpoint.id })
    }
  }

  hasDevice({ connectionId }: Endpoint): boolean {
    return this.#greetings.get(connectionId)?.state.kind === 'device'
  }

  isEphemeral({ connectionId }: Endpoint): boolean {
    return this.#greetings.get(connectionId)?.state.kind === 'ephemeral'
  }

  /** Called when the leader has confirmed that the peer has no stored identity. */
  markEphemeral({ remoteTabId }: MailLink): void {
    const greeting = this.#greetings.get(remoteTabId)
    if (greeting?.state.kind === 'claimsEphemeral') {
      greeting.state = { ...greeting.state, kind: 'ephemeral' }
      greeting.completed.resolve()
    }
  }

  /** Sends the leader's frames, unless the endpoint has left or is now another user's. */
  forward(link: MailLink, frames: readonly LinkFrame[]): void {
    const endpoint = this.#greetings.get(link.remoteTabId)?.endpoint
    const isUsable =
      endpoint !== undefined &&
      this.#isReachableByChannels(endpoint) &&
      endpoint.access?.userId === link.userId
    if (!isUsable) {
      this.#forget(link.remoteTabId)
      return
    }

    getLinks(this.#host).connect(endpoint)

    for (const frame of frames) {
      this.send(endpoint, frame)
    }
  }

  /**
   * Sends a frame. That fails if the link is gone, and we then just stop using it. Whatever the
   * peer does not acknowledge is sent again through its mailbox.
   */
  send(endpoint: Endpoint, frame: LinkFrame): void {
    const priority = framePriority(frame)
    const wantsAbsenceNotice = frame.kind === 'hello' && frame.wantsReply

    this.#host.peers
      .send(endpoint, encodeLinkFrame(frame), { priority, mayHandshake: true, wantsAbsenceNotice })
      .catch(() => this.#forget(endpoint.connectionId))
  }

  /** Stops using the links to a peer, or all links. */
  release(peer?: PeerId): void {
    for (const { endpoint } of this.#greetings.values()) {
      if (peer === undefined || endpoint.id === peer) {
        this.#forget(endpoint.connectionId)
      }
    }
  }

  /** Handles a frame that an endpoint has sent. */
  receive(from: Endpoint, bytes: Uint8Array): void {
    const frame = tryDecodeLinkFrame(bytes)
    if (frame === undefined) {
      this.#host.report.dropped('malformed')
      return
    }

    switch (frame.kind) {
      case 'hello':
        return this.#onHello(from, frame.device, frame.wantsReply)

      // A receipt needs no greeting, because it counts only if we sent that message to that peer.
      case 'handled':
        return this.#listener.onHandled(from.id, frame.id)

      default:
        return this.#passToLeader(from, frame)
    }
  }

  #passToLeader(from: Endpoint, frame: LinkFrame): void {
    if (!this.#isReachableByChannels(from)) {
      this.#host.report.dropped('stranger')
      return
    }

    // The endpoint still uses a link that we have forgotten, so we do not know its device. We drop
    // the frame and greet it again, which makes it resend.
    const state = this.#greetings.get(from.connectionId)?.state
    if (state === undefined) {
      this.#addGreeting(from)
      this.#sayHello(from, { wantsReply: true })
      return
    }

    // The endpoint sent this frame before our `hello` reached it, and will resend it.
    if (state.kind === 'unanswered') {
      return
    }

    const isDirect = getLinks(this.#host).find(from)?.isDirectOpen
    const via = isDirect ? 'direct' : 'relay'
    this.#listener.toLeader({ kind: 'frameReceived', link: state.link, via, frame })
  }

  #onHello(from: Endpoint, device: PeerId, wantsReply: boolean): void {
    const greeting = this.#getOrAddGreeting(from)
    const { state } = greeting

    // A device id never equals its identity's id, and an endpoint cannot change its device.
    const hasChangedDevice = state.kind !== 'unanswered' && state.link.device !== device
    if (device === from.id || hasChangedDevice) {
      this.#host.report.dropped('malformed')
      return
    }

    if (wantsReply) {
      this.#sayHello(from, { wantsReply: false })
    }

    const link = this.#describeLink(from, device)
    greeting.state = { kind: 'device', link }
    this.#listener.toLeader({ kind: 'linkOpened', link })
    greeting.completed.resolve()
  }

  /** An endpoint that does not run mail cannot say `hello`, so its client answers for it. */
  #onMailAbsent(from: Endpoint): void {
    const greeting = this.#getOrAddGreeting(from)
    const { kind } = greeting.state

    // An endpoint that has named its device cannot take that back.
    if (kind === 'device') {
      this.#host.report.dropped('malformed')
      return
    }

    const link = this.#describeLink(from, undefined)
    greeting.state = { kind: kind === 'unanswered' ? 'claimsEphemeral' : kind, link }
    this.#listener.toLeader({ kind: 'linkOpened', link })
  }

  #describeLink(endpoint: Endpoint, device: PeerId | undefined): MailLink {
    return {
      localTabId: this.#host.waypost.connectionId,
      remoteTabId: endpoint.connectionId,
      peer: endpoint.id,
      userId: endpoint.access?.userId,
      device,
    }
  }

  #sayHello(endpoint: Endpoint, { wantsReply }: { readonly wantsReply: boolean }): void {
    this.send(endpoint, { kind: 'hello', wantsReply, device: this.#device })
  }

  /**
   * True if the application's channels can reach this endpoint. A link that exists only for
   * another feature must not carry mail, or strangers could avoid the mailbox's proof of work.
   */
  #isReachableByChannels(endpoint: Endpoint): boolean {
    // The channels may know no tab of that peer, or only another one.
    const reachable = this.#channels.findEndpoint(endpoint)
    return reachable?.connectionId === endpoint.connectionId
  }

  #getOrAddGreeting(endpoint: Endpoint): Greeting {
    return this.#greetings.get(endpoint.connectionId) ?? this.#addGreeting(endpoint)
  }

  #addGreeting(endpoint: Endpoint): Greeting {
    const greeting: Greeting = {
      endpoint,
      state: { kind: 'unanswered' },
      completed: Promise.withResolvers<void>(),
    }
    this.#greetings.set(endpoint.connectionId, greeting)

    return greeting
  }

  #forget(connectionId: string): void {
    const greeting = this.#greetings.get(connectionId)
    if (greeting === undefined) {
      return
    }

    this.#greetings.delete(connectionId)
    greeting.completed.resolve()

    if (greeting.state.kind !== 'unanswered') {
      this.#listener.toLeader({ kind: 'linkClosed', link: greeting.state.link })
    }
  }
}

/** Greetings and acknowledgements go ahead of all messages. */
function framePriority(frame: LinkFrame): Priority {
  if (frame.kind !== 'content') {
    return 'critical'
  }

  // On a link, content always has a `part` of a message. Only content for a mailbox can lack one.
  return frame.part?.header.priority ?? 'low'
}
