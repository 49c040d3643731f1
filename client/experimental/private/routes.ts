// Assembles the parts of private routes, and passes each incoming frame to the right part.
//
// A private message travels in a fixed-size packet, a *cell*, through three other peers: the
// sender's entry *hop*, a middle hop, and the recipient's delivery hop. Every client sends
// (sender.ts) and receives (inbox.ts) one cell per *tick* of a few seconds. It may also be a hop
// for others (hop.ts).

import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { encodeAddress } from '../../../protocol/experimental/private/address.ts'
import { hopsIn, takeCensus } from '../../../protocol/experimental/private/directory.ts'
import {
  type Cell,
  isCover,
  PRIVATE_ENVELOPE_BYTES,
  tryDecodeRouteFrame,
} from '../../../protocol/experimental/private/frames.ts'
import { POLL_TICKS, SEND_TIMEOUT_TICKS } from '../../../protocol/experimental/private/limits.ts'
import {
  type CallOptions,
  checkOptions,
  getEdges,
  type HandleEvents,
  type Resource,
  within,
} from '../../host/index.ts'
import { AddressSharing } from './address-sharing.ts'
import type { PrivateStatus } from './api.ts'
import type { PrivateChannels } from './channels.ts'
import type { RoutesContext } from './context.ts'
import type { RunningHop } from './hop.ts'
import { PrivateInbox } from './inbox.ts'
import { MailboxReader } from './mailbox-reader.ts'
import type { SeenMessages } from './seen-messages.ts'
import { PrivateSender } from './sender.ts'

const EVERY_TICK = 1

interface RoutesSetup {
  /** Shows our state to the application's handles. */
  readonly resource: Resource<HandleEvents>
  readonly channels: PrivateChannels
  readonly seenMessages: SeenMessages
  /** Undefined unless this client forwards cells for others. */
  readonly hop: RunningHop | undefined
  readonly trustedHops: readonly PeerId[]
  readonly sharesAddress: boolean
}

export class Routes {
  readonly #resource: Resource<HandleEvents>
  readonly #context: RoutesContext
  readonly #sender: PrivateSender
  readonly #inbox: PrivateInbox
  readonly #mailbox: MailboxReader
  readonly #hop: RunningHop | undefined
  readonly #addressSharing: AddressSharing
  /** Resolves after the next periodic update of our address. */
  #nextAddressUpdate = Promise.withResolvers<void>()

  constructor(context: RoutesContext, setup: RoutesSetup) {
    const { host, closed, clock, ownAddress } = context
    this.#context = context
    this.#resource = setup.resource
    this.#hop = setup.hop
    this.#sender = new PrivateSender(context, setup.trustedHops)
    this.#addressSharing = new AddressSharing(context, this.#sender, setup.sharesAddress)
    setup.channels.connect(context, this.#sender)
    this.#inbox = new PrivateInbox(context, setup.seenMessages, {
      deliver: (body, via) => setup.channels.receive(body, via),
      sendReceipt: ({ from, id }) => {
        this.#addressSharing.noteCorrespondent(from.id)
        this.#sender.sendReceipt(from, id)
      },
      onReceipt: (body) => {
        this.#addressSharing.noteCorrespondent(body.from.id)
        this.#sender.onReceipt(body)
      },
    })
    this.#mailbox = new MailboxReader(context, this.#inbox)

    host.peers.onMessage((from, bytes) => {
      if (!closed.aborted) {
        this.#receive(from.id, bytes)
      }
    })

    getEdges(host).on('moved', () => this.#mailbox.onEdgeMoved())

    clock.every(POLL_TICKS, () => this.#mailbox.syncIfDue())
    clock.every(EVERY_TICK, () => ownAddress.saveHopRanking(this.#sender.hopRanking))
    clock.every(EVERY_TICK, () => this.#updateAddress())
    clock.every(EVERY_TICK, () => this.updateState())
  }

  /** Makes the handles ready, and shows them whether the network is large enough. */
  updateState(): void {
    const resource = this.#resource
    const obstacle = this.#sender.checkNetwork()
    const state = obstacle === undefined ? 'online' : 'offline'

    // An unchanged error stays the same object, so that it does not look like a new state.
    const isSameError = obstacle?.message === resource.error?.message
    resource.setState(state, isSameError ? resource.error : obstacle, true)
  }

  status(): PrivateStatus {
    const { directory, closed } = this.#context
    const hops = directory.usableHops()
    const isReady = this.#sender.isReady && !closed.aborted

    return { isReady, hops: hops.length, users: takeCensus(hops).users, layer: this.#hop?.layer }
  }

  // ---- the address at which others can write to us ----------------------------------------------

  async address(options: CallOptions & { readonly renew?: boolean } = {}): Promise<string> {
    checkOptions('address', options, ['renew', 'timeoutMs', 'signal'])
    const { clock, closed, ownAddress } = this.#context
    const { renew = false, timeoutMs = SEND_TIMEOUT_TICKS * clock.tickMs, signal } = options
    const timeoutError = () => this.#sender.timeoutError('address')

    return within('address', { timeoutMs, signal, closed, timeoutError }, async (callSignal) => {
      if (renew) {
        await ownAddress.update(clock.time.nowMs(), { renew })
      }

      return this.#waitForUsableAddress(callSignal)
    })
  }

  /** An address is usable once we have a delivery hop, and our mailbox accepts its access key. */
  async #waitForUsableAddress(signal: AbortSignal): Promise<string> {
    for (;;) {
      const address = this.#context.ownAddress.current
      if (address !== undefined && this.#mailbox.isAccessKeySet(address.accessKey)) {
        return toBase64url(encodeAddress(address))
      }

      // An address needs only a delivery hop, so it is available before there are enough users.
      if (hopsIn(this.#context.directory.usableHops(), 'delivery').length === 0) {
        this.#sender.throwIfTooFewPeers()
      }

      await this.#nextAddressUpdate.promise
      signal.throwIfAborted()
    }
  }

  async #updateAddress(): Promise<void> {
    await this.#addressSharing.update()

    this.#nextAddressUpdate.resolve()
    this.#nextAddressUpdate = Promise.withResolvers()
  }

  // ---- incoming frames --------------------------------------------------------------------------

  #receive(from: PeerId, bytes: Uint8Array): void {
    const { report } = this.#context.host
    const frame = tryDecodeRouteFrame(bytes)

    if (frame === undefined) {
      report.dropped('malformed')
    } else if (frame.kind === 'address') {
      this.#addressSharing.receiveAddress(from, frame.address)
    } else if (frame.kind === 'status') {
      this.#sender.onEntryStatus(from, frame)
    } else if (frame.kind === 'cell' && this.#isAddressedToUs(from, frame)) {
      this.#receiveOwnCell(from, frame).catch(report.failure('receiving a cell'))
    } else if (this.#hop !== undefined) {
      this.#hop.receive(from, frame).catch(report.failure('acting as a hop'))
    } else {
      report.dropped('unexpected')
    }
  }

  /**
   * Our cells come from our delivery hop. If we are a hop too, that same peer may also give us its
   * own cells to forward, but those name the next hop.
   */
  #isAddressedToUs(from: PeerId, cell: Cell): boolean {
    return from === this.#sender.deliveryHop && cell.next === undefined
  }

  /** Passes a cell to the inbox. Our sending side also counts it as a sign that the route works. */
  async #receiveOwnCell(from: PeerId, cell: Cell): Promise<void> {
    // At the end of its route, a cell holds only the encrypted message, or zeros if there is none.
    const envelope = cell.box.subarray(0, PRIVATE_ENVELOPE_BYTES)
    if (isCover(envelope)) {
      return this.#sender.onCellReceived(from, { hasEnvelope: false })
    }

    const body = await this.#inbox.open(envelope)

    // A loop is a cell that we sent to ourselves to test the route.
    if (body !== undefined && this.#sender.isOwnLoop(body)) {
      return this.#sender.onLoopReturned(from, body)
    }

    this.#sender.onCellReceived(from, { hasEnvelope: true })

    if (body !== undefined) {
      await this.#inbox.receive(body, 'relay')
    }
  }
}
