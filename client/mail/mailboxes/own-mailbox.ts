// This device's mailbox at one edge. It keeps a socket on which envelopes arrive, and publishes our
// prekeys each time that the socket connects. mailboxes.ts has one of these for each edge.

import {
  type DeviceCredentials,
  deviceHeaders,
  deviceSubprotocol,
} from '../../../protocol/core/access/device-key.ts'
import { backoffMs } from '../../../protocol/core/base/backoff.ts'
import { fromBase64url, toBase64url } from '../../../protocol/core/base/encoding.ts'
import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Priority } from '../../../protocol/core/base/priority-queue.ts'
import { MIB } from '../../../protocol/core/base/units.ts'
import type { SocketEnd } from '../../../protocol/core/reconnecting-socket/types.ts'
import type { DeviceReplacedFrame } from '../../../protocol/mail/frames.ts'
import { MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS } from '../../../protocol/mail/limits.ts'
import { MailboxClient, type ReceivedEnvelope } from '../../../protocol/mail/mailbox-client.ts'
import { mailSubprotocols } from '../../../protocol/mail/upgrade.ts'
import {
  type Alarm,
  type EdgeAccess,
  type FeatureHost,
  type FeatureSocket,
  nowMs,
  setAlarm,
} from '../../core/index.ts'
import { PrekeyPublisher } from '../keys/prekeys.ts'
import type { MailState } from '../keys/state.ts'
import { restoreSubscription } from '../push-subscription.ts'
import {
  type Answer,
  MailboxApi,
  type MailboxRequest,
  mailboxPath,
  readOpaqueToken,
} from './mailbox-api.ts'

/** A page of a mailbox's contents has up to 1 MiB of envelopes, which base64url makes larger. */
const PAGE_BYTES_MAX = 2 * MIB

/** Even the largest mailbox has fewer pages than this. */
const SCAN_PAGES_MAX = 4_096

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

export type EnvelopeVisitor = (envelope: Uint8Array) => Promise<unknown>

type Status =
  /** `problem` says why the last connection ended. */
  | { readonly kind: 'disconnected'; readonly problem?: unknown }
  /** Connected, but the prekeys are not published yet. `problem` is the latest failure. */
  | { readonly kind: 'publishing'; readonly problem: unknown }
  /** Peers can write to the mailbox. */
  | { readonly kind: 'ready'; readonly problem?: undefined }
  | { readonly kind: 'closed'; readonly problem?: undefined }

export class OwnMailbox {
  /** Makes the requests to all mailboxes at this edge. */
  readonly api: MailboxApi
  readonly #host: FeatureHost
  readonly #edge: EdgeAccess
  readonly #device: DeviceCredentials
  readonly #listener: OwnMailboxListener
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

    this.api = new MailboxApi(host, edge, listener.onUserDenied)

    this.#prekeys = new PrekeyPublisher(state, {
      uploadPrekeys: (publication) =>
        this.#upload('prekeys', 'application/octet-stream', publication as Uint8Array<ArrayBuffer>),
      // The holders of the key may write freely, and `strangers` with a proof of work.
      uploadAccessKey: (key) => {
        const rules = { keys: [toBase64url(key)], strangers: true }
        return this.#upload('access', 'application/json', JSON.stringify(rules))
      },
      restoreSettings: () =>
        restoreSubscription(host, edge, device).catch(
          host.report.failure('restoring the push subscription'),
        ),
      onEmptied: listener.onEmptied,
    })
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

  onNetworkChange(): void {
    this.#connection?.socket.networkChanged()
  }

  /** Acknowledges the envelopes that came from this mailbox, and reports the unreadable ones. */
  acknowledge(ids: readonly Uint8Array[], unreadable: readonly Uint8Array[]): void {
    // A failed report is not repeated, because we report the sender's next unreadable envelope too.
    if (unreadable.length > 0) {
      const path = `messages/${unreadable.map(toBase64url).join()}?unreadable=1`
      void this.#request(path, { method: 'DELETE' })
    }

    if (this.#connection !== undefined) {
      const { client } = this.#connection
      const idsFromThisMailbox = ids.filter((id) => client.held.has(toBase64url(id)))
      client.ack(idsFromThisMailbox)
      client.flush()
    }
  }

  /**
   * Rotates the prekeys if that is due. It also uploads the mailbox's access key
   * again, which tells the edge that this device is still in use.
   */
  refreshKeys(): void {
    this.#prekeys.markAccessKeyDue()
    if (this.#isConnected) {
      void this.#publish()
    }
  }

  /**
   * Visits the envelopes of one priority, without deleting them. Resolves to false if it could not
   * read them all.
   */
  async scan(priority: Priority, visit: EnvelopeVisitor): Promise<boolean> {
    let path = 'messages'

    for (let page = 0; page < SCAN_PAGES_MAX; page++) {
      const { body, code } = await this.#request(path, { bytesMax: PAGE_BYTES_MAX })
      if (!Array.isArray(body.messages)) {
        // A mailbox that does not exist has nothing that we could have missed.
        return code === 'no-such-mailbox'
      }

      for (const message of body.messages.filter((entry) => entry?.priority === priority)) {
        await visit(fromBase64url(String(message.envelope)) ?? new Uint8Array())
      }

      if (body.more !== true) {
        return true
      }

      path = `messages?cursor=${readOpaqueToken(body.cursor) ?? ''}`
    }

    return false
  }

  close(): void {
    this.#status = { kind: 'closed' }
    this.#publishRetry?.cancel()
    this.#connection?.socket.close()
    this.api.close()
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

  async #upload(path: 'prekeys' | 'access', type: string, body: string | Uint8Array<ArrayBuffer>) {
    const init = { method: 'PUT', headers: { 'Content-Type': type }, body }
    const { isSuccess, problem, cause } = await this.#request(path, init)

    if (!isSuccess) {
      const what = path === 'access' ? 'access keys' : path
      throw new Error(`could not publish the ${what}: ${problem}`, { cause })
    }
  }

  /** Each request to our own mailbox proves which of the identity's devices we are. */
  #request(path: string, init: MailboxRequest): Promise<Answer> {
    const fullPath = mailboxPath(this.#host.self.id, path, this.#device.id)
    const headers = { ...init.headers, ...deviceHeaders(this.#device) }

    return this.api.request(fullPath, { ...init, headers })
  }

  #setStatus(status: Status): void {
    if (this.#status.kind !== 'closed') {
      this.#status = status
    }
  }
}
