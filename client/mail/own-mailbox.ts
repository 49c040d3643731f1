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
import type { DeviceReplacedFrame } from '../../protocol/mail/frames.ts'
import { MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS } from '../../protocol/mail/limits.ts'
import { MailboxClient, type ReceivedEnvelope } from '../../protocol/mail/mailbox-client.ts'
import { mailSubprotocols } from '../../protocol/mail/upgrade.ts'
import {
  type Alarm,
  type EdgeAccess,
  type FeatureHost,
  type FeatureSocket,
  nowMs,
  setAlarm,
} from '../core/index.ts'
import { MailboxApi } from './mailbox-api.ts'
import { MailboxHttp } from './mailbox-http.ts'
import { MailboxRestorer } from './mailbox-restorer.ts'
import { OwnMailboxApi } from './own-mailbox-api.ts'
import { PrekeyPublisher } from './prekeys.ts'
import { restoreSubscription } from './push-subscription.ts'
import type { MailState } from './state.ts'

export interface OwnMailboxListener {
  /** The edge, or the application's `token()`, denies the user access. */
  onUserDenied(error: WaypostError): void
  /** The edge has accepted the socket. */
  onConnected(): void
  /** The edge has refused the socket, which will not reconnect by itself. */
  onSocketRefused(error: WaypostError, reason: SocketEnd): void
  /** The mailbox has turned out to be new, or to have lost its contents. */
  onEmptied(): void
  onEnvelopes(envelopes: readonly ReceivedEnvelope[]): void
  onDeviceReplaced(frame: DeviceReplacedFrame): void
}

type Status =
  /** `problem` says why the last connection ended. */
  | { readonly kind: 'disconnected'; readonly problem?: unknown }
  /** Connected, but the prekeys are not published yet. `problem` is the latest failure. */
  | { readonly kind: 'publishing'; readonly problem: unknown }
  /** Peers can write to the mailbox. */
  | { readonly kind: 'ready'; readonly problem?: undefined }
  | { readonly kind: 'closed'; readonly problem?: undefined }

export class OwnMailbox {
  /** The requests to other peers' mailboxes at this edge. */
  readonly peersApi: MailboxApi
  /** The requests to this mailbox. */
  readonly ownApi: OwnMailboxApi
  readonly #http: MailboxHttp
  readonly #host: FeatureHost
  readonly #edge: EdgeAccess
  readonly #device: DeviceCredentials
  readonly #listener: OwnMailboxListener
  /** Uploads our access key and push subscription again if the mailbox may have lost them. */
  readonly #restorer: MailboxRestorer
  readonly #prekeys: PrekeyPublisher
  #connection: { readonly socket: FeatureSocket; readonly client: MailboxClient } | undefined
  #publishRetry: Alarm | undefined
  #status: Status = { kind: 'disconnected' }

  constructor(
    host: FeatureHost,
    edge: EdgeAccess,
    state: MailState,
    device: DeviceCredentials,
    listener: OwnMailboxListener,
  ) {
    this.#host = host
    this.#edge = edge
    this.#device = device
    this.#listener = listener

    this.#http = new MailboxHttp(edge, {
      onUserDenied: listener.onUserDenied,
      onUnreadableResponse: host.report.failure("reading a mailbox's response"),
    })
    this.peersApi = new MailboxApi(this.#http)
    this.ownApi = new OwnMailboxApi(this.#http, host.self.id, device)

    this.#restorer = new MailboxRestorer(this.ownApi, state.ownAccessKey, {
      restoreSettings: () =>
        restoreSubscription(host, edge, device).catch(
          host.report.failure('restoring the push subscription'),
        ),
      onEmptied: listener.onEmptied,
    })
    this.#prekeys = new PrekeyPublisher(state, this.ownApi, this.#restorer)
  }

  get isReady(): boolean {
    return this.#status.kind === 'ready'
  }

  get problem(): unknown {
    return this.#status.problem
  }

  get #isConnected(): boolean {
    return this.#status.kind === 'publishing' || this.#status.kind === 'ready'
  }

  /** Opens a new socket, which reconnects by itself until the edge refuses it. */
  connect(): void {
    // The socket and its `client` need each other. No callback runs before `socket.start()`, so the
    // callbacks can use the client that is created below.
    const socket: FeatureSocket = this.#edge.createSocket({
      path: `v1/mailboxes/${this.#host.self.id}?device=${this.#device.id}`,
      subprotocols: (pass) => [
        ...mailSubprotocols(client.beginConnection(), pass),
        deviceSubprotocol(this.#device),
      ],
      leaseHeaders: deviceHeaders(this.#device),
      onMessage: (bytes) => client.receive(bytes),
      requestPass: () => client.requestPass(),
      onLost: () => this.#onDisconnected(socket.cause),
      onEnd: (error, reason) => {
        this.#onDisconnected(socket.cause ?? `the connection to the mailbox ended: ${reason}`)
        this.#listener.onSocketRefused(error, reason)
      },
    })

    const client = this.#createClient(socket)
    this.#connection = { socket, client }
    socket.start()
  }

  /** Aborts the HTTP requests in flight, so that they can be retried at another edge. */
  abortRequests(): void {
    this.#http.abort()
  }

  onNetworkChange(): void {
    this.#connection?.socket.networkChanged()
  }

  /** Acknowledges the envelopes that came from this mailbox, and reports the unreadable ones. */
  acknowledge(ids: readonly Uint8Array[], unreadable: readonly Uint8Array[]): void {
    if (unreadable.length > 0) {
      this.ownApi.reportUnreadable(unreadable)
    }

    if (this.#connection !== undefined) {
      const { client } = this.#connection
      const idsFromThisMailbox = ids.filter((id) => client.held.has(toBase64url(id)))
      client.ack(idsFromThisMailbox)
      client.flush()
    }
  }

  /**
   * Rotates the prekeys if that is due. It also uploads the mailbox's access key (by which the edge
   * recognizes our contacts) again, which tells the edge that this device is still in use.
   */
  refreshKeys(): void {
    this.#restorer.markAccessKeyDue()
    if (this.#isConnected) {
      void this.#publish()
    }
  }

  close(): void {
    this.#status = { kind: 'closed' }
    this.#publishRetry?.cancel()
    this.#connection?.socket.close()
    this.#http.close()
  }

  #createClient(socket: FeatureSocket): MailboxClient {
    return new MailboxClient(socket, {
      onReady: (_envelopeCount, prekeysLeft) => this.#onConnected(prekeysLeft),
      onPrekeysLow: (prekeysLeft) => {
        this.#prekeys.recordOneTimeLeft(prekeysLeft)
        void this.#publish()
      },
      onSignedPrekey: (publicKey) => this.#prekeys.recordSignedPrekey(publicKey),
      onEnvelopes: this.#listener.onEnvelopes,
      onDeviceReplaced: this.#listener.onDeviceReplaced,
      onDrop: (reason) => this.#host.report.dropped(reason),
    })
  }

  /** `prekeysLeft` is the number of one-time prekeys that the mailbox still has. */
  #onConnected(prekeysLeft: number): void {
    this.#listener.onConnected()
    this.#setStatus({ kind: 'publishing', problem: this.problem })
    this.#prekeys.beginConnection(prekeysLeft)
    void this.#publish()
  }

  #onDisconnected(problem: unknown): void {
    this.#publishRetry?.cancel()
    this.#setStatus({ kind: 'disconnected', problem })
  }

  /** Publishes the prekeys, and retries with backoff for as long as the socket is connected. */
  async #publish(retries = 0): Promise<void> {
    this.#publishRetry?.cancel()

    let status: Status = { kind: 'ready' }
    try {
      await this.#prekeys.publish()
    } catch (problem) {
      status = { kind: 'publishing', problem }
    }

    if (!this.#isConnected) {
      return // The next connection publishes again.
    }

    this.#setStatus(status)

    // Another call may have scheduled a retry while we were waiting. Our result is newer.
    this.#publishRetry?.cancel()

    if (status.kind !== 'ready') {
      const delayMs = backoffMs(retries, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS)
      this.#publishRetry = setAlarm(nowMs() + delayMs, () => void this.#publish(retries + 1))
    }
  }

  #setStatus(status: Status): void {
    if (this.#status.kind !== 'closed') {
      this.#status = status
    }
  }
}
