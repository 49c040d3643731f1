// One object for each shared document. It stores encrypted entries in order, and relays live frames.
// The platform holds back messages until earlier writes are on disk. So an entry that a client receives is stored.

import { LEASE_HEADER, type Lease, parseLease } from '../../protocol/core/access/lease.ts'
import { randomU32 } from '../../protocol/core/machine-interface.ts'
import { connectionsMax, type ProtectionSettings } from '../../protocol/core/rate-limit/connection-limit.ts'
import { FULL, take } from '../../protocol/core/rate-limit/token-bucket.ts'
import { DENIED, type RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
import { DOCUMENT_SEAL_BYTES, isAwareness } from '../../protocol/documents/crypto/document-keys.ts'
import {
  type DocumentFrame,
  documentFrame,
  joinEntries,
  parseDocumentFrame,
} from '../../protocol/documents/frames.ts'
import {
  DOCUMENT_BYTES_MAX,
  DOCUMENT_COST,
  DOCUMENT_RATE,
  DOCUMENT_SILENCE_MS,
  DOCUMENT_SOCKETS_MAX,
  ENTRY_BYTES_MAX,
  LIVE_BYTES_MAX,
} from '../../protocol/documents/limits.ts'
import { Alarm } from '../core/alarm.ts'
import { EdgeObject } from '../core/edge-object.ts'
import { type LeaseSettings, Leases } from '../core/leases.ts'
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
import { LogTable } from './log-table.ts'

interface LogSettings extends LeaseSettings, ProtectionSettings {
  readonly DOCUMENT_BYTES_MAX?: string | number
}

/** The attachment of a socket. */
interface Editor {
  readonly address: number
  readonly leaseId: string
  readonly openedAtMs: number
  paidUntilMs: number
  /** True after the socket has read the whole log. */
  isCurrent: boolean
}

export class DocumentLog extends EdgeObject<LogSettings> {
  readonly #editors = new Map<WebSocket, Editor>()
  readonly #log = new LogTable(this.ctx.storage.sql)
  readonly #alarm = new Alarm(this.ctx, this.ctx.getWebSockets().length > 0)
  readonly #leases = new Leases(this.ctx, this.env, this.#alarm)

  constructor(ctx: DurableObjectState, env: LogSettings) {
    super(ctx, env)
    answerKeepAlives(ctx)
    for (const socket of ctx.getWebSockets()) {
      const editor = socket.deserializeAttachment() as Editor | null
      if (editor !== null) this.#editors.set(socket, editor)
    }
  }

  /** Answers GET /health. */
  probe(): number {
    return this.#log.length
  }

  isNew(): boolean {
    return this.#editors.size === 0 && this.#log.length === 0
  }

  override fetch({ headers }: Request): Response {
    const { 0: client, 1: socket } = new WebSocketPair()
    const tags = addressTags(headers)
    this.#closeSilent()
    if (
      this.#editors.size >= DOCUMENT_SOCKETS_MAX ||
      isAtConnectionLimit(this.ctx, tags, connectionsMax(this.env))
    ) {
      refuseSocket(socket, 'edge-busy')
      return upgraded(client)
    }
    const leaseId = crypto.randomUUID()
    const editor = {
      leaseId,
      address: randomU32(Math.random),
      openedAtMs: Date.now(),
      paidUntilMs: FULL,
      isCurrent: false,
    }
    this.ctx.acceptWebSocket(socket, [...tags, leaseId])
    socket.serializeAttachment(editor)
    this.#editors.set(socket, editor)
    this.#leases.grant(leaseId, parseLease(headers.get(LEASE_HEADER)))
    this.#broadcast(documentFrame('joined', this.#editors.size - 1))
    return upgraded(client)
  }

  override webSocketMessage(socket: WebSocket, message: ArrayBuffer | string): void {
    const editor = this.#editors.get(socket)
    if (editor === undefined) return
    const frame = typeof message === 'string' ? undefined : parseDocumentFrame(new Uint8Array(message))
    if (frame === undefined) return this.#remove(socket, 'malformed')
    const { kind, payload } = frame
    if (kind !== 'read' && kind !== 'append' && kind !== 'live') return this.#remove(socket, 'unexpected')
    if (payload.length > (kind === 'append' ? ENTRY_BYTES_MAX : LIVE_BYTES_MAX) + DOCUMENT_SEAL_BYTES)
      return this.#remove(socket, 'too-large')
    const cost = DOCUMENT_COST[kind] + payload.length * DOCUMENT_COST.perByte
    const paid = take(editor.paidUntilMs, DOCUMENT_RATE, cost, Date.now())
    if (!paid.ok) return this.#remove(socket, 'rate-limited')
    // Not saved: the bucket is full again before the object can sleep.
    editor.paidUntilMs = paid.paidUntilMs
    if (kind === 'read') return this.#read(socket, editor, frame)
    const denied = this.#leases.get(editor.leaseId)?.denied ?? 0
    if (kind === 'append')
      return denied & DENIED.send
        ? void sendTo(socket, documentFrame('readOnly'))
        : this.#append(socket, payload)
    // A live edit needs the right too, because its receivers append it.
    if (denied & (isAwareness(payload) ? DENIED.presence : DENIED.send)) return
    this.#broadcast(documentFrame('live', editor.address, payload), (other) => other !== editor)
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

  override alarm(): void {
    this.#alarm.rang()
    this.#leases.check((id) => {
      const [socket] = this.ctx.getWebSockets(id)
      return socket && { socket, close: () => this.#remove(socket, 'lease-ended') }
    })
  }

  #read(socket: WebSocket, editor: Editor, { number: seq, payload: tag }: DocumentFrame): void {
    const entries = this.#log.pageAfter(seq, tag)
    editor.isCurrent = entries !== undefined && seq + entries.length === this.#log.length
    socket.serializeAttachment(editor)
    if (entries === undefined) sendTo(socket, documentFrame('reset'))
    else sendTo(socket, documentFrame(editor.isCurrent ? 'lastPage' : 'page', seq, joinEntries(entries)))
  }

  #append(socket: WebSocket, entry: Uint8Array): void {
    const seq = this.#log.length
    if (this.#log.append(entry, DOCUMENT_BYTES_MAX.read('DOCUMENT_BYTES_MAX', this.env.DOCUMENT_BYTES_MAX)))
      this.#broadcast(documentFrame('lastPage', seq, joinEntries([entry])), ({ isCurrent }) => isCurrent)
    else sendTo(socket, documentFrame('full'))
  }

  #broadcast(frame: Uint8Array, isReceiver: (editor: Editor) => boolean = () => true): void {
    for (const [socket, editor] of this.#editors) if (isReceiver(editor)) sendTo(socket, frame)
  }

  #closeSilent(): void {
    for (const [socket, { openedAtMs }] of this.#editors) {
      const heardAtMs = this.ctx.getWebSocketAutoResponseTimestamp(socket)?.getTime() ?? openedAtMs
      if (Date.now() - heardAtMs > DOCUMENT_SILENCE_MS) this.#remove(socket, 'vanished')
    }
  }

  #remove(socket: WebSocket, refusal?: RefusalCode): void {
    // If its close event woke the object, the socket is not among the editors.
    const editor = socket.deserializeAttachment() as Editor | null
    if (editor === null) return
    this.#editors.delete(socket)
    this.#broadcast(documentFrame('left', editor.address))
    socket.serializeAttachment(null)
    if (refusal !== undefined) closeWith(socket, refusal)
  }
}
