// The Durable Object of one shared document. It owns the sockets and the storage, and connects them
// to the parts that do the work:
//
// - `LogServer` implements the document's protocol, and gets the clients' frames.
// - `AttachmentList` keeps track of the document's attachments, for the Worker.
// - `ShareList` is used only if the document is a user's private list of documents. It keeps the
//   *shares*, which announce the documents that this user has not opened yet.
// - `ChangeWebhook` tells the application's server about changes to a room's document.
// - `IdleExpiry` and `DocumentEraser` erase the document once it is unused or deleted.
//
// Cloudflare's output gate holds back messages until earlier writes are durable, so any entry that
// a client receives has been stored.
//
// A client's rights come from its *slot* in the document's signed roster of members. If the edge
// requires tokens, they are also limited by the *lease* of its socket.

import type { Lease } from '../../protocol/core/access/lease.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { randomU32 } from '../../protocol/core/base/machine-interface.ts'
import { networkOfRoom } from '../../protocol/core/base/names.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { Budget } from '../../protocol/core/edge/budget/budget.ts'
import type { Payer } from '../../protocol/core/edge/budget/payer.ts'
import type { ServiceEnv } from '../../protocol/core/edge/service-object.ts'
import { fixedLimits } from '../../protocol/core/edge/settings/fixed-limits.ts'
import { type RawValuesOf, readSettings } from '../../protocol/core/edge/settings/setting-types.ts'
import {
  DOCUMENT_HEADERS,
  type DocumentFrame,
  parseDocumentFrame,
} from '../../protocol/documents/frames.ts'
import {
  DOCUMENT_BYTES_MAX,
  DOCUMENT_CHECKPOINT_ENTRIES,
  DOCUMENT_IDLE_MS,
} from '../../protocol/documents/limits.ts'
import type { Share } from '../../protocol/documents/shares.ts'
import { Alarm } from '../core/alarm.ts'
import type { Refusal } from '../core/feature.ts'
import { LeasedSockets } from '../core/leased-sockets.ts'
import { logFailure } from '../core/log-failure.ts'
import { suite } from '../core/native-suite.ts'
import { SocketObject } from '../core/socket-object.ts'
import type { SocketSettings } from '../core/sockets.ts'
import { deleteEverything, markStored } from '../core/storage-events.ts'
import { BUSY, type Upgrade } from '../core/upgrade.ts'
import { AttachmentList } from './attachment-list.ts'
import { createChangeWebhook, type WebhookSettings } from './change-webhook.ts'
import { DocumentEraser } from './document-eraser.ts'
import { IdleExpiry } from './idle-expiry.ts'
import type { LogClient } from './log-client.ts'
import { LogServer } from './log-server.ts'
import { ShareList } from './share-list.ts'
import { createSocketClient, lookUpKeyStatus, type StoredSocketRecord } from './socket-client.ts'
import { chooseSocketToEvict } from './socket-eviction.ts'
import {
  baseCost,
  DOCUMENT_COST,
  DOCUMENT_FRAME_BYTES_MAX,
  DOCUMENT_RATE,
  DOCUMENT_SILENCE_MS,
  DOCUMENT_SOCKETS_MAX,
  DOCUMENT_UNREAD_BYTES_MAX,
} from './socket-limits.ts'

const SETTINGS = { DOCUMENT_BYTES_MAX, DOCUMENT_IDLE_MS }

interface LogSettings
  extends SocketSettings,
    ServiceEnv,
    WebhookSettings,
    RawValuesOf<typeof SETTINGS> {}

export class DocumentLog extends SocketObject<LogSettings> {
  protected readonly className = 'DocumentLog'
  readonly #alarm = new Alarm(this.ctx, { mayBePending: true })
  protected readonly sockets: LeasedSockets<LogClient> = new LeasedSockets(this.ctx, this.env, {
    binding: 'DOCUMENT_LOGS',
    version: 1,
    unreadMax: DOCUMENT_UNREAD_BYTES_MAX,
    silenceMs: DOCUMENT_SILENCE_MS,
    restore: (record, socket) => this.#addClient(socket, record as StoredSocketRecord),
    onClose: (_, client) => this.#server.remove(client),
    onAccessChanged: (client) => this.#server.reviewAccess(client),
  })
  readonly #budget = new Budget(
    this.env,
    networkOfRoom(this.ctx.id.name ?? ''),
    Date.now,
    logFailure,
  )
  readonly #attachments = new AttachmentList(this.ctx, this.env)
  readonly #shares = new ShareList(this.ctx, this.#budget, (frame) => this.#sendLiveFrame(frame))
  readonly #idleExpiry = new IdleExpiry(this.ctx, this.env, this.#alarm, this.#budget)
  readonly #eraser = new DocumentEraser({
    alarm: this.#alarm,
    budget: this.#budget,
    attachments: this.#attachments,
    idleExpiry: this.#idleExpiry,
    server: () => this.#server,
    eraseEverything: () => this.#eraseEverything(),
  })
  readonly #webhook = createChangeWebhook(this.ctx, this.env, {
    alarm: this.#alarm,
    budget: this.#budget,
  })
  #server: LogServer = this.#createServer()

  constructor(ctx: DurableObjectState, env: LogSettings) {
    super(ctx, env)

    // Sockets stay open while the object hibernates, so a new instance may already have some.
    for (const socket of this.sockets.all.keys()) {
      this.#idleExpiry.recordSocket({ hasLogin: this.sockets.leaseOf(socket) !== undefined })
    }
  }

  #createServer(): LogServer {
    const settings = readSettings(SETTINGS, this.env)
    const limits = fixedLimits({ DOCUMENT_CHECKPOINT_ENTRIES }, this.env)
    return new LogServer({
      rows: this.ctx.storage.kv,
      suite,
      bytesMax: settings.DOCUMENT_BYTES_MAX,
      checkpointEntries: limits.DOCUMENT_CHECKPOINT_ENTRIES,
      nowMs: () => Date.now(),
      onFirstCatchUp: (client) => {
        for (const frame of this.#shares.frames()) {
          client.send(frame)
        }
      },
      onStore: (client, entry) =>
        this.#webhook?.recordEntry(client, entry, this.#server.log.roster),
      onUse: ({ budget }) => {
        markStored(this.ctx.storage)
        this.#idleExpiry.recordUse(budget.payer())
        this.#eraser.scheduleErasure()
        this.#webhook?.ensureAlarm()
      },
    })
  }

  /** Answers GET /health. */
  probe(): number {
    return this.#server.log.head.seq
  }

  // ---- sockets ----------------------------------------------------------------------------------

  protected async accept(upgrade: Upgrade): Promise<Refusal | undefined> {
    const { sockets } = this
    sockets.sweep()

    // One caller may have only so many sockets and unread bytes.
    if (!sockets.tryAdmit(upgrade.caller)) {
      return BUSY
    }

    if (sockets.all.size >= DOCUMENT_SOCKETS_MAX) {
      this.#evictSocket()
    }

    if (sockets.all.size >= DOCUMENT_SOCKETS_MAX) {
      return BUSY
    }

    const readHeaderBytes = (header: string) =>
      fromBase64url(upgrade.headers.get(header) ?? '') ?? NO_BYTES
    const documentId = readHeaderBytes(DOCUMENT_HEADERS.id)
    const firstFrame = readHeaderBytes(DOCUMENT_HEADERS.read)

    const record = {
      id: documentId,
      address: randomU32(Math.random), // Names this socket in the frames that the others get.
      connectionId: upgrade.headers.get(DOCUMENT_HEADERS.connectionId) ?? '',
    }
    this.#idleExpiry.recordSocket({ hasLogin: upgrade.lease !== undefined })
    const client = this.#addClient(upgrade.socket, record)
    const noExtraTags = {}
    sockets.add(upgrade, client, noExtraTags, record)

    // The first frame travels with the upgrade, which saves a round trip.
    await this.#receive(upgrade.socket, firstFrame)

    return undefined
  }

  override webSocketMessage(
    socket: WebSocket,
    message: ArrayBuffer | string,
  ): Promise<void> | undefined {
    // All frames are binary. Text becomes an empty frame, which is refused as malformed.
    const bytes = typeof message === 'string' ? NO_BYTES : new Uint8Array(message)
    return this.#receive(socket, bytes)
  }

  #receive(socket: WebSocket, bytes: Uint8Array): Promise<void> | undefined {
    this.sockets.closeExpired()

    const client = this.sockets.getState(socket)
    if (client === undefined) {
      return
    }

    if (bytes.length > DOCUMENT_FRAME_BYTES_MAX) {
      this.sockets.close(socket, 'too-large')
      return
    }

    const frame = parseDocumentFrame(bytes)
    if (frame === undefined) {
      this.sockets.close(socket, 'malformed')
      return
    }

    const cost = baseCost(frame) + bytes.length * DOCUMENT_COST.perByte
    if (!this.sockets.spendOrClose(socket, DOCUMENT_RATE, cost)) {
      return
    }

    // With `sweep`, a client asks us to close the sockets that have stopped pinging.
    if (frame.kind === 'sweep') {
      this.sockets.sweep()
      return
    }

    if (frame.kind === 'edit') {
      return this.#receiveEdit(socket, client, frame)
    }

    return this.#passToServer(client, frame)
  }

  /**
   * We only relay an `edit`, but the members who receive it may then append it to the log. A device
   * whose token was revoked could write in that way, so we relay edits only for a valid token.
   */
  #receiveEdit(
    socket: WebSocket,
    client: LogClient,
    edit: DocumentFrame,
  ): Promise<void> | undefined {
    const relayIfAllowed = () => {
      const hasClosed = this.sockets.getState(socket) === undefined

      // A socket is "in doubt" from the revocation of one of its user's tokens until it has shown a
      // valid one.
      if (hasClosed || this.sockets.isInDoubt(socket)) {
        return undefined
      }

      return this.#passToServer(client, edit)
    }

    // The token of a new socket may still be being checked.
    const tokenCheck = this.sockets.getPendingCheck(socket)
    return tokenCheck === undefined ? relayIfAllowed() : tokenCheck.then(relayIfAllowed)
  }

  #passToServer(client: LogClient, frame: DocumentFrame): Promise<void> | undefined {
    // After a failed write, memory may no longer match storage, so restart the object.
    return this.#server.receive(client, frame)?.catch((error) => this.ctx.abort(String(error)))
  }

  #addClient(socket: WebSocket, record: StoredSocketRecord): LogClient {
    const host = { ctx: this.ctx, env: this.env, sockets: this.sockets, budget: this.#budget }
    const client = createSocketClient(host, socket, record)
    this.#server.add(client)

    return client
  }

  /** Makes room for a new socket if it can, so that one member cannot lock out the admin. */
  #evictSocket(): void {
    const socket = chooseSocketToEvict(this.sockets.all, this.#server.log)
    if (socket !== undefined) {
      this.sockets.close(socket, 'edge-busy')
    }
  }

  // ---- attachments ------------------------------------------------------------------------------

  /** False if the document was never created, or is deleted. */
  #exists(): boolean {
    const { roster } = this.#server.log
    return roster.version > 0 && !roster.isDeleted
  }

  /** An attachment is `known` once it has been adopted or detached, even if it is gone by now. */
  attachmentStatus(id: string): 'known' | 'unknown' | 'no-document' {
    if (!this.#exists()) {
      return 'no-document'
    }

    return this.#attachments.knows(id) ? 'known' : 'unknown'
  }

  isWriter(accessKey: Uint8Array, peer: Uint8Array, lease: Lease | undefined): Promise<boolean> {
    const caller = {
      peerId: () => peer,
      lookUpKeyStatus: (id: Uint8Array) => lookUpKeyStatus(this.ctx, this.env, id, lease),
    }

    return this.#server.isWriter(accessKey, caller)
  }

  /** Resolves to false if the upload or the document has ceased to exist. */
  async adoptAttachment(id: string): Promise<boolean> {
    return this.#exists() && this.#attachments.adopt(id)
  }

  detachAttachment(id: string): Promise<void> {
    return this.#attachments.detach(id)
  }

  rememberAttachment(id: string): void {
    this.#attachments.remember(id)
  }

  deleteAttachment(id: string): Promise<void> {
    return this.#attachments.delete(id)
  }

  // ---- shares -----------------------------------------------------------------------------------

  /** Returns true if `admin` is an admin of this document, and `member` is in its roster. */
  mayShare(admin: Uint8Array, member: Uint8Array): boolean {
    const { roster } = this.#server.log
    if (roster.isDeleted) {
      return false
    }

    return roster.find(admin)?.role === 'admin' && roster.find(member) !== undefined
  }

  putShare(share: Share, payer: Payer): Promise<boolean> {
    return this.#shares.put(share, payer, { isNewObject: this.#server.log.bytes === 0 })
  }

  deleteShares(document: string, sender?: string): void {
    this.#shares.delete(document, sender)
  }

  #sendLiveFrame(frame: Uint8Array): void {
    this.sockets.closeExpired()
    for (const client of this.sockets.all.values()) {
      if (client.record.getsLiveFrames) {
        client.send(frame)
      }
    }
  }

  // ---- the alarm, and erasure -------------------------------------------------------------------

  override async alarm(): Promise<void> {
    this.#alarm.onFired()
    this.sockets.closeExpired()
    await Promise.all([this.#webhook?.callIfDue(), this.#eraser.eraseWhatIsDue()])
  }

  /** Erases the catalogue of a user who is being erased, with the shares that wait in it. */
  async erase(): Promise<void> {
    while (!this.#attachments.isEmpty) {
      await this.#attachments.deleteBatch()
    }

    const freedBytes = this.#server.log.bytes
    await this.#eraseEverything()
    this.#alarm.forget()
    await this.#budget.release(freedBytes)
  }

  /** Closes the sockets, and leaves the object as if it had never been used. */
  #eraseEverything(): Promise<void> {
    return this.ctx.blockConcurrencyWhile(async () => {
      for (const socket of this.sockets.all.keys()) {
        this.sockets.close(socket, 'edge-busy')
      }

      await deleteEverything(this.ctx.storage)
      this.#server = this.#createServer()
    })
  }
}
