// One object for each shared document. It holds the sockets and the storage for log-server.ts.
// The platform holds back messages until earlier writes are on disk. So an entry that a client receives is stored.

import { LEASE_HEADER, type Lease, parseLease } from '../../protocol/core/access/lease.ts'
import type { BookkeeperEnv } from '../../protocol/core/bookkeeper.ts'
import { Budget, type Payer, payerIn } from '../../protocol/core/budget/budget.ts'
import { KEPT_DAYS_MAX } from '../../protocol/core/budget/limits.ts'
import type { Subtle } from '../../protocol/core/crypto/subtle-crypto.ts'
import { nativeHash, nativeSignatures } from '../../protocol/core/crypto/webcrypto.ts'
import { randomU32 } from '../../protocol/core/machine-interface.ts'
import { connectionsMax, type ProtectionSettings } from '../../protocol/core/rate-limit/connection-limit.ts'
import { FULL, take } from '../../protocol/core/rate-limit/token-bucket.ts'
import { fromBase64url } from '../../protocol/core/wire/base64url-decoder.ts'
import type { RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
import { NO_BYTES } from '../../protocol/documents/entry.ts'
import { DOCUMENT_HEADERS, parseDocumentFrame, parseRead } from '../../protocol/documents/frames.ts'
import {
  DOCUMENT_BYTES_MAX,
  DOCUMENT_CHECKPOINT_ENTRIES,
  DOCUMENT_COST,
  DOCUMENT_FRAME_BYTES_MAX,
  DOCUMENT_IDLE_MS,
  DOCUMENT_RATE,
  DOCUMENT_SILENCE_MS,
  DOCUMENT_SOCKETS_MAX,
  DOCUMENT_UNREAD_MAX,
} from '../../protocol/documents/limits.ts'
import { Alarm } from '../core/alarm.ts'
import { EdgeObject } from '../core/edge-object.ts'
import { type LeaseSettings, Leases } from '../core/leases.ts'
import { deleteEverything, markStored } from '../core/storage-events.ts'
import { UnreadBytes } from '../core/unread-bytes.ts'
import {
  addressTags,
  answerClose,
  answerKeepAlives,
  closeWith,
  isAtConnectionLimit,
  refuseSocket,
  sendTo,
  upgraded,
} from '../core/websocket.ts'
import { type LogClient, LogServer, type SocketRecord } from './log-server.ts'

interface LogSettings extends LeaseSettings, ProtectionSettings, BookkeeperEnv {
  readonly DOCUMENT_BYTES_MAX?: string | number
  readonly DOCUMENT_CHECKPOINT_ENTRIES?: string | number
  readonly DOCUMENT_IDLE_MS?: string | number
}

interface Attachment extends SocketRecord {
  readonly payer: Payer
  readonly leaseId: string
  readonly openedAtMs: number
  /** Not saved after each frame, because the bucket is full again before the object can sleep. */
  paidUntilMs: number
}

type SocketClient = LogClient & { readonly record: Attachment }

const EXPIRY = 'expiresAtMs'
const subtle = crypto.subtle as unknown as Subtle
const suite = { hash: nativeHash(subtle), signatures: nativeSignatures(subtle) }

export class DocumentLog extends EdgeObject<LogSettings> {
  readonly #clients = new Map<WebSocket, SocketClient>()
  readonly #alarm = new Alarm(this.ctx, true)
  readonly #leases = new Leases(this.ctx, this.env, this.#alarm)
  readonly #unread = new UnreadBytes(this.ctx, DOCUMENT_UNREAD_MAX)
  readonly #budget = new Budget(this.env, Date.now)
  #server = this.#load()
  /** Whether the last caller had no lease. Only an open edge deletes idle documents. */
  #isOpenEdge: boolean | undefined
  #sweptAtMs = 0

  constructor(ctx: DurableObjectState, env: LogSettings) {
    super(ctx, env)
    answerKeepAlives(ctx)
    for (const socket of ctx.getWebSockets()) {
      const record = socket.deserializeAttachment() as Attachment | null
      if (record === null) continue
      this.#add(socket, record)
      this.#isOpenEdge = this.#leases.get(record.leaseId) === undefined
    }
  }

  /** Answers GET /health. */
  probe(): number {
    return this.#server.log.head.seq
  }

  /** Answers POST /v1/documents/sync. Resolves to false if a `read` with this payload would bring nothing. */
  async hasNews(payload: Uint8Array, isOpenEdge: boolean): Promise<boolean> {
    const request = parseRead(payload)
    const slot = await this.#server.slotOf(request.accessKey)
    if (typeof slot !== 'object') return slot === undefined
    const { log } = this.#server
    this.#isOpenEdge = isOpenEdge
    if (slot.invitation === undefined) this.#postponeExpiry()
    return request.version !== log.roster.version || request.seq !== log.head.seq || !log.has(request)
  }

  override async fetch({ headers }: Request): Promise<Response> {
    const { 0: client, 1: socket } = new WebSocketPair()
    const tags = addressTags(headers)
    this.#sweep()
    if (this.#clients.size >= DOCUMENT_SOCKETS_MAX) this.#evict()
    const isFull = this.#clients.size >= DOCUMENT_SOCKETS_MAX
    if (isFull || isAtConnectionLimit(this.ctx, tags, connectionsMax(this.env))) {
      refuseSocket(socket, 'edge-busy')
      return upgraded(client)
    }
    const bytesIn = (header: string) => fromBase64url(headers.get(header) ?? '') ?? NO_BYTES
    const record = {
      id: bytesIn(DOCUMENT_HEADERS.id),
      address: randomU32(Math.random),
      payer: payerIn(headers),
      leaseId: crypto.randomUUID(),
      openedAtMs: Date.now(),
      paidUntilMs: FULL,
    }
    const lease = parseLease(headers.get(LEASE_HEADER))
    this.#isOpenEdge = lease === undefined
    this.ctx.acceptWebSocket(socket, [...tags, record.leaseId])
    this.#add(socket, record).save()
    this.#leases.grant(record.leaseId, lease)
    await this.#receive(socket, bytesIn(DOCUMENT_HEADERS.read))
    return upgraded(client)
  }

  override webSocketMessage(socket: WebSocket, message: ArrayBuffer | string): Promise<void> | undefined {
    return this.#receive(socket, typeof message === 'string' ? NO_BYTES : new Uint8Array(message))
  }

  override webSocketClose(socket: WebSocket, code: number, reason: string): void {
    this.#remove(socket)
    answerClose(socket, code, reason)
  }

  override webSocketError(socket: WebSocket): void {
    this.#remove(socket)
  }

  renewLease(id: string, lease: Lease): void {
    this.#leases.renew(id, lease)
  }

  override async alarm(): Promise<void> {
    this.#alarm.rang()
    this.#leases.check((id) => {
      const [socket] = this.ctx.getWebSockets(id)
      return socket && { socket, close: () => this.#remove(socket, 'lease-ended') }
    })
    if (this.#idleMs === 0 || [...this.#clients.values()].some(({ record }) => record.isPresent))
      this.#postponeExpiry()
    const expiresAtMs = this.ctx.storage.kv.get<number>(EXPIRY)
    if (expiresAtMs === undefined || Date.now() < expiresAtMs) return this.#alarm.noLaterThan(expiresAtMs)
    await this.ctx.blockConcurrencyWhile(async () => {
      for (const socket of this.#clients.keys()) this.#remove(socket, 'edge-busy')
      await deleteEverything(this.ctx.storage)
      this.#server = this.#load()
    })
  }

  get #idleMs(): number {
    return DOCUMENT_IDLE_MS.read('DOCUMENT_IDLE_MS', this.env.DOCUMENT_IDLE_MS)
  }

  #load(): LogServer {
    const { env } = this
    return new LogServer({
      rows: this.ctx.storage.kv,
      suite,
      bytesMax: DOCUMENT_BYTES_MAX.read('DOCUMENT_BYTES_MAX', env.DOCUMENT_BYTES_MAX),
      checkpointEntries: DOCUMENT_CHECKPOINT_ENTRIES.read(
        'DOCUMENT_CHECKPOINT_ENTRIES',
        env.DOCUMENT_CHECKPOINT_ENTRIES,
      ),
      nowMs: () => Date.now(),
      random: Math.random,
      used: () => {
        markStored(this.ctx.storage)
        this.#postponeExpiry()
      },
    })
  }

  /** The expiry is a little late, so that it is written about once in two days and not with each entry. */
  #postponeExpiry(): void {
    const { kv } = this.ctx.storage
    const idleMs = this.#idleMs
    const storedAtMs = kv.get<number>(EXPIRY) ?? 0
    if (idleMs === 0 || this.#isOpenEdge === false) return void (storedAtMs > 0 && kv.delete(EXPIRY))
    if (storedAtMs >= Date.now() + idleMs) return
    const expiresAtMs = Date.now() + Math.ceil(idleMs * 1.01)
    kv.put(EXPIRY, expiresAtMs)
    this.#alarm.noLaterThan(expiresAtMs)
  }

  #receive(socket: WebSocket, bytes: Uint8Array): Promise<void> | undefined {
    const client = this.#clients.get(socket)
    if (client === undefined) return
    if (bytes.length > DOCUMENT_FRAME_BYTES_MAX) return void this.#remove(socket, 'too-large')
    const frame = parseDocumentFrame(bytes)
    if (frame === undefined) return void this.#remove(socket, 'malformed')
    const isLive = frame.kind === 'edit' || frame.kind === 'awareness'
    const cost = DOCUMENT_COST[isLive ? 'live' : frame.kind === 'append' ? 'append' : 'request']
    const { record } = client
    const paid = take(
      record.paidUntilMs,
      DOCUMENT_RATE,
      cost + bytes.length * DOCUMENT_COST.perByte,
      Date.now(),
    )
    if (!paid.ok) return void this.#remove(socket, 'rate-limited')
    record.paidUntilMs = paid.paidUntilMs
    if (frame.kind === 'sweep') return void this.#sweep()
    // After a failed write, the memory may differ from the storage. The object starts again.
    return this.#server.receive(client, frame)?.catch((error) => this.ctx.abort(String(error)))
  }

  #add(socket: WebSocket, record: Attachment): SocketClient {
    const client = this.#clientOf(socket, record)
    this.#clients.set(socket, client)
    this.#server.clients.add(client)
    return client
  }

  #clientOf(socket: WebSocket, record: Attachment): SocketClient {
    return {
      record,
      denied: () => this.#leases.get(record.leaseId)?.denied ?? 0,
      send: (frame) => {
        if (this.#unread.add(socket, undefined, frame.length, Date.now())) sendTo(socket, frame)
        else this.#remove(socket, 'slow-reader')
      },
      save: () => void (this.#clients.has(socket) && socket.serializeAttachment(record)),
      close: (refusal) => this.#remove(socket, refusal),
      pay: (amount) => this.#budget.pay(record.payer, { ...amount, keptDays: KEPT_DAYS_MAX }),
      release: (bytes) => this.ctx.waitUntil(this.#budget.release(record.payer, bytes)),
    }
  }

  /** Closes a socket of a stranger, or of the member that has the most. So one member cannot lock out the admin. */
  #evict(): void {
    const bySlot = Map.groupBy(this.#clients, ([, { record }]) => record.slot)
    const [largest] = [...bySlot.values()].sort((a, b) => b.length - a.length)
    // The users of a password are one member. They would only evict each other.
    const [socket] =
      (bySlot.get(undefined) ?? (this.#server.log.roster.version > 1 ? largest : []))?.at(-1) ?? []
    if (socket !== undefined) this.#remove(socket, 'edge-busy')
  }

  #sweep(): void {
    if (Date.now() - this.#sweptAtMs < 1_000) return
    this.#sweptAtMs = Date.now()
    for (const [socket, { record }] of this.#clients) {
      const pingedAtMs = this.ctx.getWebSocketAutoResponseTimestamp(socket)?.getTime() ?? record.openedAtMs
      if (Date.now() - pingedAtMs > DOCUMENT_SILENCE_MS) this.#remove(socket, 'vanished')
    }
  }

  #remove(socket: WebSocket, refusal?: RefusalCode): void {
    const record = socket.deserializeAttachment() as Attachment | null
    if (record === null) return
    // If its close event woke the object, the socket is not among the clients.
    this.#server.remove(this.#clients.get(socket) ?? this.#clientOf(socket, record))
    this.#clients.delete(socket)
    socket.serializeAttachment(null)
    if (refusal !== undefined) closeWith(socket, refusal)
  }
}
