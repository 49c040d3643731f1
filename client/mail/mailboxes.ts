// This client's mailboxes: one at each edge that the application named, all open at once. An envelope may lie at one edge only. If
// it lies at two, the client reads it once and deletes both copies.

import type { WaypostError } from '../../protocol/core/errors.ts'
import { peerIdText } from '../../protocol/core/peer-id.ts'
import { toBase64url } from '../../protocol/core/wire/base64url.ts'
import { utf8 } from '../../protocol/core/wire/bytes.ts'
import { MAIL_DEVICE_REFRESH_MS } from '../../protocol/mail/device-limits.ts'
import type { ReceivedEnvelope } from '../../protocol/mail/mailbox-client/types.ts'
import type { EdgeAccess } from '../core/edge/edge-access.ts'
import type { FeatureHost } from '../core/features/feature-host.ts'
import { MailboxApi } from './mailbox-api.ts'
import { MailboxConnection } from './mailbox-connection.ts'
import { PrekeyPublisher } from './prekeys.ts'
import type { MailState } from './state.ts'

/**
 * `open`: others can leave messages in it, and they arrive at once. `superseded`: the identity has too many devices, and a new one evicted this one.
 */
export type MailboxState = 'connecting' | 'open' | 'superseded' | 'failed'

export interface MailboxesListener {
  /** The edge in use refuses the user. */
  denied(error: WaypostError): void
  /** The mailbox at the edge in use opened. */
  opened(): void
  received(envelopes: readonly ReceivedEnvelope[]): void
}

/** Where messages for other peers can be put now. */
export interface MailServers {
  /** The best first. */
  readonly apis: readonly MailboxApi[]
  /** True if no other edge is known where the peer may have its mailbox. */
  readonly areAll: boolean
}

interface Mailbox {
  readonly edge: EdgeAccess
  readonly api: MailboxApi
  readonly connection: MailboxConnection
  prekeys: PrekeyPublisher | undefined
  isConnected: boolean
  /** True when others can write to it: it is connected, and its prekeys are published. */
  isOpen: boolean
  ended: 'superseded' | 'failed' | undefined
}

export class Mailboxes {
  readonly #host: FeatureHost
  readonly #listener: MailboxesListener
  readonly #mailboxes = new Map<EdgeAccess, Mailbox>()
  #mailState: MailState | undefined
  #refreshTimer: ReturnType<typeof setInterval> | undefined
  #isStarted = false
  #isClosed = false

  constructor(host: FeatureHost, listener: MailboxesListener) {
    this.#host = host
    this.#listener = listener
  }

  /** Of the mailbox at the edge in use. */
  get state(): MailboxState {
    const { isOpen, ended } = this.#current
    return ended ?? (isOpen ? 'open' : 'connecting')
  }

  get servers(): MailServers {
    const { working, named } = this.#host.edges
    const apis = working.map((edge) => this.#at(edge).api)
    return { apis, areAll: named.every((edge) => working.includes(edge)) }
  }

  async open(state: MailState): Promise<void> {
    this.#mailState = state
    this.#addMissing()
    if (this.#isClosed) this.close()
    await this.#current.prekeys?.makeAccessKey()
  }

  start(): void {
    this.#isStarted = true
    this.#refreshTimer = setInterval(() => this.#refresh(), MAIL_DEVICE_REFRESH_MS)
    for (const { connection } of this.#mailboxes.values()) connection.give({ kind: 'start' })
  }

  networkChanged(): void {
    for (const { connection } of this.#mailboxes.values()) connection.give({ kind: 'networkChanged' })
  }

  /** Requests to edges that are not in use any more are repeated at the one that is. */
  edgeMoved(): void {
    if (this.#isClosed || this.#mailState === undefined) return
    for (const mailbox of this.#mailboxes.values()) if (mailbox !== this.#current) mailbox.api.abort()
    this.#addMissing()
    this.networkChanged()
  }

  /** Deletes envelopes that are stored on this device. */
  delete(ids: readonly Uint8Array[]): void {
    for (const { connection } of this.#mailboxes.values()) {
      const own = ids.filter((id) => connection.holds(id))
      if (own.length > 0) connection.give({ kind: 'ack', ids: own })
    }
  }

  close(): void {
    this.#isClosed = true
    clearInterval(this.#refreshTimer)
    for (const { connection, api } of this.#mailboxes.values()) {
      connection.give({ kind: 'close' })
      api.close()
    }
  }

  /** Setting the access keys again keeps this device in the edge's list. */
  #refresh(): void {
    const { address, access } = this.#mailState as MailState
    for (const { api, isOpen } of this.#mailboxes.values())
      if (isOpen && access !== undefined) void api.setAccessKeys(address, access.keys)
  }

  get #current(): Mailbox {
    const { working, named } = this.#host.edges
    return this.#at((working[0] ?? named[0]) as EdgeAccess)
  }

  /** An edge that the client learnt of gets a mailbox when it is first used, and keeps it. */
  #addMissing(): void {
    const { working, named } = this.#host.edges
    for (const edge of [...named, ...working]) this.#at(edge)
  }

  #at(edge: EdgeAccess): Mailbox {
    const known = this.#mailboxes.get(edge)
    if (known !== undefined) return known
    const mailbox: Mailbox = {
      edge,
      api: new MailboxApi(
        edge,
        (error) => edge === this.#host.edges.working[0] && this.#listener.denied(error),
      ),
      connection: this.#connect(edge),
      prekeys: undefined,
      isConnected: false,
      isOpen: false,
      ended: undefined,
    }
    this.#mailboxes.set(edge, mailbox)
    if (this.#mailState !== undefined) this.#addPrekeys(mailbox, this.#mailState)
    if (this.#isStarted) mailbox.connection.give({ kind: 'start' })
    return mailbox
  }

  #addPrekeys(mailbox: Mailbox, state: MailState): void {
    const isFirst = mailbox.edge === this.#host.edges.named[0]
    const published = isFirst ? undefined : this.#publishedAt(mailbox.edge.url, state)
    mailbox.prekeys = new PrekeyPublisher(state, mailbox.api, published)
  }

  #publishedAt(url: URL, { suite, storage }: MailState) {
    const name = async () => `published/${toBase64url(await suite.hash.sha256(utf8(url.href)))}`
    return {
      get: async () => {
        const bytes = await storage.get(await name())
        return bytes && Number(new TextDecoder().decode(bytes))
      },
      set: async (hour: number) => storage.commit(new Map([[await name(), utf8(`${hour}`)]])),
    }
  }

  #connect(edge: EdgeAccess): MailboxConnection {
    const mailbox = () => this.#at(edge)
    const device = peerIdText((this.#mailState as MailState).device)
    return new MailboxConnection(`v1/mailboxes/${this.#host.self.id}?device=${device}`, edge, {
      ready: (_stored, prekeysLeft) => {
        if (mailbox() === this.#current) this.#listener.opened()
        void this.#publish(mailbox(), prekeysLeft)
      },
      received: (envelopes) => this.#listener.received(envelopes),
      prekeysLeft: (left) => void this.#publish(mailbox(), left),
      interrupted: () => markLost(mailbox(), undefined),
      ended: (reason) => {
        if (reason !== 'closed') markLost(mailbox(), reason === 'superseded' ? 'superseded' : 'failed')
      },
      dropped: (reason) => this.#host.dropped(reason),
    })
  }

  /** If publishing fails, it is repeated when the mailbox next connects. */
  async #publish(mailbox: Mailbox, prekeysLeft: number): Promise<void> {
    mailbox.isConnected = true
    await mailbox.prekeys?.publish(prekeysLeft).catch(() => {})
    if (mailbox.isConnected && !this.#isClosed) mailbox.isOpen = true
  }
}

function markLost(mailbox: Mailbox, ended: Mailbox['ended']): void {
  mailbox.isConnected = false
  mailbox.isOpen = false
  mailbox.ended = ended
}
