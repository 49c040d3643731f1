// The Durable Object of one shared document. log-server.ts implements the document's protocol, and
// this class provides it with sockets and storage. This class also tracks the document's
// attachments, and uses its alarm to erase a document that was deleted or has been idle too long.
//
// Cloudflare's output gate holds back messages until earlier writes are durable, so any entry that
// a client receives has been stored.
//
// If this document is a user's private list of documents, the object also stores the *shares* that
// are waiting for that user. Each announces a document that the user has not opened yet
// (share-list.ts).
//
// A client's rights come from its *slot* in the document's signed roster of members. If the edge
// requires tokens, they are also limited by the *lease* of its socket.

import type { Lease } from '../../protocol/core/access/lease.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { randomU32 } from '../../protocol/core/base/machine-interface.ts'
import { networkOfRoom } from '../../protocol/core/base/names.ts'
import { HOUR_MS, NO_BYTES, SECOND_MS } from '../../protocol/core/base/units.ts'
import { Budget, type Payer } from '../../protocol/core/edge/budget/budget.ts'
import { ASSUMED_LIFETIME_DAYS } from '../../protocol/core/edge/budget/limits.ts'
import { withReserve } from '../../protocol/core/edge/budget/machine.ts'
import type { ServiceEnv } from '../../protocol/core/edge/service-object.ts'
import { fixedLimits } from '../../protocol/core/edge/settings/fixed-limits.ts'
import { type RawValuesOf, readSettings } from '../../protocol/core/edge/settings/setting-types.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import {
  DOCUMENT_HEADERS,
  type DocumentFrame,
  parseDocumentFrame,
  type Sender,
} from '../../protocol/documents/frames.ts'
import {
  DOCUMENT_BYTES_MAX,
  DOCUMENT_CHECKPOINT_ENTRIES,
  DOCUMENT_IDLE_MS,
} from '../../protocol/documents/limits.ts'
import type { Share } from '../../protocol/documents/shares.ts'
import { findOwner } from '../../protocol/users/shards.ts'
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
import { IdleExpiry } from './idle-expiry.ts'
import type { KeyStanding, LogClient, SocketRecord } from './log-client.ts'
import { LogServer } from './log-server.ts'
import { ShareList } from './share-list.ts'
import {
  baseCost,
  DOCUMENT_COST,
  DOCUMENT_FRAME_BYTES_MAX,
  DOCUMENT_RATE,
  DOCUMENT_SILENCE_MS,
  DOCUMENT_SOCKETS_MAX,
  DOCUMENT_UNREAD_BYTES_MAX,
} from './socket-limits.ts'

/** If attachments cannot be deleted with their document, we try again after this time. */
const ATTACHMENTS_RETRY_MS = HOUR_MS

const SETTINGS = { DOCUMENT_BYTES_MAX, DOCUMENT_IDLE_MS }

interface LogSettings extends SocketSettings, ServiceEnv, RawValuesOf<typeof SETTINGS> {}

/** What a socket keeps while the object hibernates. */
interface StoredRecord extends SocketRecord {
  readonly connectionId: string
}

export class DocumentLog extends SocketObject<LogSettings> {
  protected readonly className = 'DocumentLog'
  readonly #alarm = new Alarm(this.ctx, { mayBePending: true })
  protected readonly sockets: LeasedSockets<LogClient> = new LeasedSockets(this.ctx, this.env, {
    binding: 'DOCUMENT_LOGS',
    version: 1,
    unreadMax: DOCUMENT_UNREAD_BYTES_MAX,
    silenceMs: DOCUMENT_SILENCE_MS,
    restore: (record, socket) => this.#createClient(socket, record as StoredRecord),
    onClose: (_, client) => this.#server.remove(client),
    onAccessChanged: (client) => this.#server.reviewAccess(client),
  })
  readonly #budget = new Budget(this.env, Date.now, logFailure)
  readonly #attachments = new AttachmentList(this.ctx, this.env)
  readonly #shares = new ShareList(this.ctx, this.#budget, (frame) => this.#sendLiveFrame(frame))
  readonly #idleExpiry = new IdleExpiry(this.ctx, this.env, this.#alarm, this.#budget)
  #server = this.#createServer()

  constructor(ctx: DurableObjectState, env: LogSettings) {
    super(ctx, env)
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
      onUse: ({ payer }) => {
        markStored(this.ctx.storage)
        this.#idleExpiry.recordUse(payer?.())
        this.#scheduleErasure()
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
    const record = {
      id: readHeaderBytes(DOCUMENT_HEADERS.id),
      address: randomU32(Math.random),
      connectionId: upgrade.headers.get(DOCUMENT_HEADERS.connectionId) ?? '',
    }
    this.#idleExpiry.recordSocket({ hasLogin: upgrade.lease !== undefined })
    sockets.add(upgrade, this.#createClient(upgrade.socket, record), {}, record)

    // The first frame travels with the upgrade, which saves a round trip.
    await this.#receive(upgrade.socket, readHeaderBytes(DOCUMENT_HEADERS.read))

    return undefined
  }

  override webSocketMessage(
    socket: WebSocket,
    message: ArrayBuffer | string,
  ): Promise<void> | undefined {
    return this.#receive(socket, typeof message === 'string' ? NO_BYTES : new Uint8Array(message))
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

    // We only relay an `edit`, but the members who receive it may then append it to the log. A
    // device whose token was revoked could write in that way. So an edit on a new socket waits
    // until that socket's token has been checked.
    const tokenCheck = frame.kind === 'edit' ? this.sockets.getPendingCheck(socket) : undefined
    if (tokenCheck !== undefined) {
      return tokenCheck.then(() => this.#passToServer(socket, client, frame))
    }

    return this.#passToServer(socket, client, frame)
  }

  #passToServer(
    socket: WebSocket,
    client: LogClient,
    frame: DocumentFrame,
  ): Promise<void> | undefined {
    // A socket is "in doubt" from the revocation of one of its user's tokens until it has shown a
    // valid one. Its live edits are dropped during that time.
    const mayBeRevoked =
      this.sockets.getState(socket) === undefined || this.sockets.isInDoubt(socket)
    if (frame.kind === 'edit' && mayBeRevoked) {
      return undefined
    }

    // After a failed write, memory may no longer match storage, so restart the object.
    return this.#server.receive(client, frame)?.catch((error) => this.ctx.abort(String(error)))
  }

  #createClient(socket: WebSocket, record: StoredRecord): LogClient {
    const payer = () => this.sockets.tagsOf(socket).payer
    const client: LogClient = {
      record,
      payer,
      peer: () => fromBase64url(this.sockets.tagsOf(socket).peer ?? ''),
      sender: () => this.#describeSender(socket, record),
      denied: () => this.sockets.leaseOf(socket)?.denied ?? 0,
      send: (frame) => void this.sockets.send(socket, frame),
      pay: (amount, options) => {
        const account = options?.mayUseReserve ? withReserve(payer()) : payer()
        return this.#budget.pay(account, { ...amount, retentionDays: ASSUMED_LIFETIME_DAYS })
      },
      confirmAccess: () => this.sockets.confirmAccess(socket),
      checkKeyStanding: (id) => this.#checkKeyStanding(id, this.sockets.leaseOf(socket)),
      release: (bytes) => this.ctx.waitUntil(this.#budget.release(bytes)),
      save: () => this.sockets.save(socket, record),
      close: (refusal) => this.sockets.close(socket, refusal),
    }

    this.#server.clients.add(client)
    return client
  }

  /**
   * Describes a socket's peer and user for the other members. Claims, such as the user's role,
   * apply to a room, so they are present only if this is a room's document.
   */
  #describeSender(socket: WebSocket, { connectionId }: StoredRecord): Sender {
    const peer = fromBase64url(this.sockets.tagsOf(socket).peer ?? '') ?? NO_BYTES
    const lease = this.sockets.leaseOf(socket)
    const { userId = lease?.grant?.userId, claims } = JSON.parse(lease?.user || '{}')

    return { id: peerIdText(peer), connectionId, userId, claims }
  }

  /**
   * Checks whether the lease's user may use an identity's key. The key is `usable` if it belongs to
   * that user or to nobody. Another user's key is `exposed` if that user has replaced it or has
   * removed a device that holds it, so that a thief may have it, and `foreign` otherwise.
   */
  async #checkKeyStanding(key: Uint8Array, lease: Lease | undefined): Promise<KeyStanding> {
    if (lease === undefined) {
      return 'usable'
    }

    const id = peerIdText(key)
    const owner = await findOwner(this.env, networkOfRoom(this.ctx.id.name ?? ''), id)
    if (owner === undefined || owner.userId === lease.grant?.userId) {
      return 'usable'
    }

    const wasReplaced = owner.id !== id
    return owner.isKeyExposed || wasReplaced ? 'exposed' : 'foreign'
  }

  /**
   * Makes room for a new socket by closing one that is unauthenticated or belongs to the member
   * with the most sockets. This keeps one member from locking out the admin.
   */
  #evictSocket(): void {
    // Sockets that have not authenticated have no slot, so they are grouped under `undefined`.
    const bySlot = Map.groupBy(this.sockets.all, ([, { record }]) => record.slot)
    let candidates = bySlot.get(undefined)

    // A document that is shared by password has only one member in its roster. That member's
    // sockets are not evicted, since they would only replace each other.
    if (candidates === undefined && this.#server.log.roster.version > 1) {
      const largestFirst = [...bySlot.values()].sort((one, other) => other.length - one.length)
      candidates = largestFirst[0]
    }

    const [socket] = candidates?.at(-1) ?? []
    if (socket !== undefined) {
      this.sockets.close(socket, 'edge-busy')
    }
  }

  // ---- attachments ------------------------------------------------------------------------------

  isReadable(): boolean {
    const { roster } = this.#server.log
    return roster.version > 0 && !roster.isDeleted
  }

  isWriter(accessKey: Uint8Array, peer: Uint8Array, lease: Lease | undefined): Promise<boolean> {
    const caller = {
      peer: () => peer,
      checkKeyStanding: (id: Uint8Array) => this.#checkKeyStanding(id, lease),
    }
    return this.#server.isWriter(accessKey, caller)
  }

  /** Resolves to false if the upload or the document has ceased to exist. */
  async adoptAttachment(id: string): Promise<boolean> {
    return this.isReadable() && this.#attachments.adopt(id)
  }

  detachAttachment(id: string): Promise<void> {
    return this.#attachments.detach(id)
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

  // ---- erasure and expiry -----------------------------------------------------------------------

  /**
   * Erases a deleted document's content and attachments once that is due, and deletes a document
   * that has been idle for too long.
   */
  override async alarm(): Promise<void> {
    this.#alarm.onFired()
    this.sockets.closeExpired()

    const freedBytes = await this.#server.eraseIfDue()
    await this.#budget.release(freedBytes)

    if (this.#hasAttachmentsToErase) {
      return this.#deleteAttachments()
    }

    this.#scheduleErasure()

    // The time for undeleting may have ended since the check above, and no alarm is set then.
    if (this.#hasAttachmentsToErase) {
      return this.#deleteAttachments()
    }

    return this.#deleteIfIdle()
  }

  get #hasAttachmentsToErase(): boolean {
    return this.#server.isPastUndeleting && !this.#attachments.isEmpty
  }

  /** Deletes the whole object if it has expired, or sets the alarm for its expiry. */
  async #deleteIfIdle(): Promise<void> {
    const isInUse = [...this.sockets.all.values()].some(({ record }) => record.getsLiveFrames)
    if (this.#idleExpiry.isDisabled || isInUse) {
      this.#idleExpiry.postpone()
    }

    const { expiresAtMs } = this.#idleExpiry
    if (expiresAtMs === undefined || Date.now() < expiresAtMs) {
      return this.#alarm.noLaterThan(expiresAtMs)
    }

    if (!this.#attachments.isEmpty) {
      return this.#deleteAttachments()
    }

    await this.ctx.blockConcurrencyWhile(async () => {
      for (const socket of this.sockets.all.keys()) {
        this.sockets.close(socket, 'edge-busy')
      }

      await deleteEverything(this.ctx.storage)
      this.#server = this.#createServer()
    })
  }

  /** Deletes one batch, and sets the alarm for the next. */
  async #deleteAttachments(): Promise<void> {
    this.#alarm.noLaterThan(Date.now() + ATTACHMENTS_RETRY_MS)
    await this.#attachments.deleteBatch()
    this.#alarm.noLaterThan(Date.now() + SECOND_MS)
  }

  /** Sets the alarm for the time at which a deleted document's content is erased. */
  #scheduleErasure(): void {
    const { erasesAtMs, head } = this.#server.log
    const isAlreadyErased = head.seq === 0 && this.#server.isPastUndeleting
    if (!isAlreadyErased) {
      this.#alarm.noLaterThan(erasesAtMs)
    }
  }
}
