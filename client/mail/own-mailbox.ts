// This device's mailbox at one edge. It keeps a socket on which *envelopes* (encrypted messages)
// arrive, and publishes *prekeys* (the public keys that a new sender needs) each time that the
// socket connects. mailboxes.ts has one of these for each edge.

import {
  type DeviceCredentials,
  deviceHeaders,
  deviceSubprotocol,
} from '../../protocol/core/access/device-key.ts'
import { backoffMs } from '../../protocol/core/base/backoff.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import type { SocketEnd } from '../../protocol/core/reconnecting-socket/types.ts'
import { type DeviceReplacedFrame, mailSubprotocols } from '../../protocol/mail/frames.ts'
import { MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS } from '../../protocol/mail/limits.ts'
import { MailboxClient, type ReceivedEnvelope } from '../../protocol/mail/mailbox-client.ts'
import {
  type Alarm,
  type EdgeAccess,
  type FeatureHost,
  type FeatureSocket,
  nowMs,
  setAlarm,
} from '../core/index.ts'
import { MailboxApi } from './mailbox-api.ts'
import { PrekeyPublisher } from './prekeys.ts'
import { restoreSubscription } from './push-subscription.ts'
import type { MailState } from './state.ts'

export interface OwnMailboxListener {
  /** The edge, or the application's `token()`, has refused the user. */
  denied(error: WaypostError): void
  /** The edge has accepted the socket. */
  accepted(): void
  /** The edge has refused the socket, which will not reconnect by itself. */
  refused(error: WaypostError, reason: SocketEnd): void
  /** The mailbox has turned out to be new, or to have lost its contents. */
  emptied(): void
  received(envelopes: readonly ReceivedEnvelope[]): void
  deviceReplaced(frame: DeviceReplacedFrame): void
}

export class OwnMailbox {
  readonly api: MailboxApi
  /** Why the mailbox is disconnected, or why its prekeys are not published. */
  problem: unknown
  /** True when it is connected and its prekeys are published, so that peers can write to it. */
  isOpen = false
  readonly #host: FeatureHost
  readonly #edge: EdgeAccess
  readonly #state: MailState
  readonly #device: DeviceCredentials
  readonly #listener: OwnMailboxListener
  readonly #prekeys: PrekeyPublisher
  #connection: { readonly socket: FeatureSocket; readonly client: MailboxClient } | undefined
  #nextPublication: Alarm | undefined
  #isConnected = false
  #isClosed = false

  constructor(
    host: FeatureHost,
    edge: EdgeAccess,
    state: MailState,
    device: DeviceCredentials,
    listener: OwnMailboxListener,
  ) {
    this.#host = host
    this.#edge = edge
    this.#state = state
    this.#device = device
    this.#listener = listener

    const pushFailed = (error: unknown) =>
      host.report.failure('restoring the push subscription')(error)
    this.api = new MailboxApi(edge, listener.denied, device)
    this.#prekeys = new PrekeyPublisher(state, this.api, {
      restoreSettings: () => restoreSubscription(host, edge, device).catch(pushFailed),
      emptied: listener.emptied,
    })
  }

  /** Opens a new socket, which reconnects by itself until the edge refuses it. */
  connect(): void {
    const socket: FeatureSocket = this.#edge.createSocket({
      path: `v1/mailboxes/${this.#host.self.id}?device=${this.#device.id}`,
      subprotocols: (pass) => [
        ...mailSubprotocols(client.connecting(), pass),
        deviceSubprotocol(this.#device),
      ],
      leaseHeaders: deviceHeaders(this.#device),
      onMessage: (bytes) => client.receive(bytes),
      requestPass: () => client.requestPass(),
      onLost: () => this.#disconnected(socket.cause),
      onEnd: (error, reason) => {
        this.#disconnected(socket.cause ?? `the connection to the mailbox ended: ${reason}`)
        this.#listener.refused(error, reason)
      },
    })

    const client = this.#createClient(socket)
    this.#connection = { socket, client }
    socket.start()
  }

  networkChanged(): void {
    this.#connection?.socket.networkChanged()
  }

  /** Acknowledges the envelopes that came from this mailbox, and reports the unreadable ones. */
  delete(ids: readonly Uint8Array[], unreadable: readonly Uint8Array[]): void {
    if (unreadable.length > 0) {
      this.api.reportUnreadable(this.#state.address, unreadable)
    }

    if (this.#connection !== undefined) {
      const { client } = this.#connection
      client.ack(ids.filter((id) => client.held.has(toBase64url(id))))
      client.flush()
    }
  }

  /**
   * Rotates the prekeys if that is due. It also sets the access key again, which tells the edge
   * that this device is still in use.
   */
  refreshKeys(): void {
    this.#prekeys.isAccessKeyDue = true
    if (this.#isConnected) {
      void this.#publish()
    }
  }

  close(): void {
    this.#isClosed = true
    this.#nextPublication?.cancel()
    this.#connection?.socket.close()
    this.api.close()
  }

  #createClient(socket: FeatureSocket): MailboxClient {
    return new MailboxClient(socket, {
      ready: (_stored, prekeysLeft) => {
        this.#listener.accepted()
        this.#isConnected = true
        this.#prekeys.stock = { signedPrekey: undefined, oneTimeLeft: prekeysLeft }
        void this.#publish()
      },
      prekeysLeft: (left) => {
        this.#prekeys.stock.oneTimeLeft = left
        void this.#publish()
      },
      signedPrekey: (publicKey) => {
        this.#prekeys.stock.signedPrekey = publicKey
      },
      received: this.#listener.received,
      deviceReplaced: this.#listener.deviceReplaced,
      dropped: (reason) => this.#host.report.dropped(reason),
    })
  }

  #disconnected(problem: unknown): void {
    this.problem = problem
    this.#nextPublication?.cancel()
    this.#isConnected = false
    this.isOpen = false
  }

  /** Publishes the prekeys, and retries with backoff for as long as the socket is connected. */
  async #publish(retries = 0): Promise<void> {
    this.#nextPublication?.cancel()

    let problem: unknown
    try {
      await this.#prekeys.publish()
    } catch (error) {
      problem = error
    }

    if (!this.#isConnected || this.#isClosed) {
      return // The next connection publishes again.
    }

    this.problem = problem
    this.isOpen = problem === undefined
    this.#nextPublication?.cancel()

    if (!this.isOpen) {
      const delayMs = backoffMs(retries, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS)
      this.#nextPublication = setAlarm(nowMs() + delayMs, () => void this.#publish(retries + 1))
    }
  }
}
