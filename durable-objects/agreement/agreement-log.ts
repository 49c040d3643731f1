// One object for each agreement. It holds the sockets for stored-log.ts, and passes bans on to the room.

import { NEW_AGREEMENT_COST } from '../../protocol/agreement/cost.ts'
import { encodeWelcome, isSync } from '../../protocol/agreement/crypto/wire.ts'
import type { Entry } from '../../protocol/agreement/ledger.ts'
import {
  AGREEMENT_FRAME_BYTES_MAX,
  AGREEMENT_FRAME_COST,
  AGREEMENT_PING_MS,
  AGREEMENT_RATE,
  AGREEMENT_SOCKETS_MAX,
  AGREEMENT_UNREAD_MAX,
  PEER_SOCKETS_MAX,
} from '../../protocol/agreement/limits.ts'
import { nextMembers } from '../../protocol/agreement/network-members.ts'
import {
  AGREEMENT_SETTINGS,
  CALLER_HEADER,
  type Caller,
  NETWORK_ROOM,
} from '../../protocol/agreement/settings.ts'
import type { Vertex } from '../../protocol/agreement/types.ts'
import { LEASE_HEADER, type Lease, parseLease } from '../../protocol/core/access/lease.ts'
import type { BookkeeperEnv } from '../../protocol/core/bookkeeper.ts'
import { Budget, type Payer, payerIn } from '../../protocol/core/budget/budget.ts'
import { quotaProblemOf } from '../../protocol/core/budget/quota.ts'
import { networkOfRoom, roomObjectName } from '../../protocol/core/names.ts'
import { connectionsMax, type ProtectionSettings } from '../../protocol/core/rate-limit/connection-limit.ts'
import { FULL, take } from '../../protocol/core/rate-limit/token-bucket.ts'
import { type Given, readSettings } from '../../protocol/core/settings/setting-types.ts'
import { DENIED, type RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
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
import { Outbox } from './outbox.ts'
import { type BanChanges, userIdOf } from './room-bans.ts'
import { type Peers, StoredLog } from './stored-log.ts'

interface LogSettings
  extends Given<typeof AGREEMENT_SETTINGS>,
    LeaseSettings,
    ProtectionSettings,
    BookkeeperEnv {
  readonly ROOMS: {
    getByName(name: string): { callFeature(feature: string, changes: BanChanges): Promise<void> }
  }
}

interface Attachment extends Omit<Caller, 'pass'> {
  readonly userId: string | undefined
  readonly payer: Payer
  /** Sockets with one source share a limit for unread bytes: the address, or else the peer. */
  readonly source: string
  readonly leaseId: string
  readonly openedAtMs: number
  /** Not saved, because the bucket is full again before the object can sleep. */
  paidUntilMs: number
}

/** Rows of bans that the room does not have yet. */
const UNSENT = 'unsent/'
const RETRY_MS = 2_000

export class AgreementLog extends EdgeObject<LogSettings> {
  readonly #name = this.ctx.id.name ?? ''
  readonly #isOfNetwork = this.#name === roomObjectName(networkOfRoom(this.#name), NETWORK_ROOM)
  readonly #settings = readSettings(AGREEMENT_SETTINGS, this.env)
  readonly #sockets = new Map<WebSocket, Attachment>()
  readonly #alarm = new Alarm(this.ctx, true)
  readonly #leases = new Leases(this.ctx, this.env, this.#alarm)
  readonly #unread = new UnreadBytes(this.ctx, AGREEMENT_UNREAD_MAX)
  readonly #outbox = new Outbox({
    sourceOf: (socket) => this.#sockets.get(socket)?.source,
    send: (socket, frame) => this.#send(socket, frame),
    overflowed: (socket) => this.#remove(socket, 'slow-reader'),
  })
  /** These leave when their task ends. So the room enforces a ban before its members learn of it. */
  readonly #broadcasts: [frame: Uint8Array, to: Peers | undefined][] = []
  readonly #budget = new Budget(this.env, Date.now)
  #log: StoredLog | undefined
  #queue: Promise<unknown> = Promise.resolve()

  constructor(ctx: DurableObjectState, env: LogSettings) {
    super(ctx, env)
    answerKeepAlives(ctx)
    for (const socket of ctx.getWebSockets()) {
      const attachment = socket.deserializeAttachment() as Attachment | null
      if (attachment !== null) this.#sockets.set(socket, attachment)
    }
  }

  /** Answers GET /health. */
  probe(): number {
    return this.#sockets.size
  }

  override async fetch({ headers }: Request): Promise<Response> {
    if (!StoredLog.exists(this.ctx.storage.kv)) await this.#budget.pay(payerIn(headers), NEW_AGREEMENT_COST)
    return this.#inTurn(async (log) => {
      const { 0: client, 1: socket } = new WebSocketPair()
      const { pass, ...caller } = JSON.parse(headers.get(CALLER_HEADER) ?? '') as Caller
      const [lease, tags] = [parseLease(headers.get(LEASE_HEADER)), addressTags(headers)]
      const attachment = {
        ...caller,
        userId: userIdOf(lease),
        payer: payerIn(headers),
        source: tags[0] ?? caller.peer,
        leaseId: crypto.randomUUID(),
        openedAtMs: Date.now(),
        paidUntilMs: FULL,
      }
      this.#makeRoomFor(caller.peer)
      const isCrowded = this.#sockets.size >= AGREEMENT_SOCKETS_MAX && !log.ledger?.epoch.has(caller.peer)
      const isFull = isCrowded || this.#unread.isAtAddressLimit(attachment.source)
      if (this.#isBanned(attachment)) refuseSocket(socket, 'not-allowed')
      else if (isFull || isAtConnectionLimit(this.ctx, tags, connectionsMax(this.env)))
        refuseSocket(socket, 'edge-busy')
      else {
        this.ctx.acceptWebSocket(socket, [...tags, attachment.leaseId])
        socket.serializeAttachment(attachment)
        this.#sockets.set(socket, attachment)
        this.#leases.grant(attachment.leaseId, lease)
        this.#welcome(socket, log, pass)
        if (this.#isOfNetwork) this.#alarm.noLaterThan(Date.now() + this.#listEveryMs)
      }
      return upgraded(client)
    })
  }

  override webSocketMessage(socket: WebSocket, message: ArrayBuffer | string): Promise<void> | undefined {
    if (typeof message === 'string') return void this.#remove(socket, 'malformed')
    if (message.byteLength > AGREEMENT_FRAME_BYTES_MAX) return void this.#remove(socket, 'too-large')
    if (!this.#charge(socket, AGREEMENT_FRAME_COST + message.byteLength)) return
    return this.#inTurn((log) => this.#receive(log, socket, new Uint8Array(message))).catch((error) => {
      if (quotaProblemOf(error) === undefined) throw error
      this.#remove(socket, 'quota')
    })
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

  /** Called by the Worker for an administrator. */
  erase(): Promise<void> {
    return this.#inTurn(async () => {
      await this.#tellRoom(this.#allBans().map(([key]) => [key, false]))
      for (const socket of this.#sockets.keys()) this.#remove(socket, 'edge-busy')
      await deleteEverything(this.ctx.storage)
      this.#alarm.rang()
      this.#log = undefined
    })
  }

  override async alarm(): Promise<void> {
    this.#alarm.rang()
    this.#leases.check((id) => {
      const [socket] = this.ctx.getWebSockets(id)
      return socket && { socket, close: () => this.#remove(socket, 'lease-ended') }
    })
    if (this.#unsentBans().length > 0) await this.#inTurn(() => this.#sendBans())
    if (this.#isOfNetwork && this.#sockets.size > 0) await this.#listMembers()
  }

  /** Runs tasks one after another, because checking a signature lets other events in. */
  #inTurn<Result>(task: (log: StoredLog) => Promise<Result>): Promise<Result> {
    const done = this.#queue.then(async () => {
      const result = await task(this.#log ?? (await this.#open()))
      for (const [frame, to] of this.#broadcasts.splice(0)) this.#broadcast(frame, to)
      return result
    })
    // After a failure, the memory may differ from the storage. The next task reads it again.
    this.#queue = done.catch(() => {
      this.#log = undefined
    })
    return done
  }

  async #open(): Promise<StoredLog> {
    markStored(this.ctx.storage) // Opening a new log stores the edge's key.
    this.#log = await StoredLog.open({
      kv: this.ctx.storage.kv,
      name: this.#name,
      budget: this.#budget,
      bytesMax: this.#settings.AGREEMENT_BYTES_MAX,
      send: (frame, to) => this.#broadcasts.push([frame, to]),
      decided: (vertex) => this.#decided(vertex),
    })
    if (this.#isOfNetwork && this.#log.ledger === undefined) await this.#log.foundNetwork()
    // Rooms are in no backup. After a restore, this gives the room its bans again.
    await this.#tellRoom(this.#allBans()).catch(() => {})
    return this.#log
  }

  async #receive(log: StoredLog, socket: WebSocket, bytes: Uint8Array): Promise<void> {
    const attachment = this.#sockets.get(socket)
    if (attachment === undefined) return
    const { peer, payer } = attachment
    if (log.ledger === undefined) {
      if (!this.#maySend(attachment)) return this.#remove(socket, 'not-allowed')
      if (!(await log.found(peer, bytes, payer))) return this.#remove(socket, 'malformed')
      for (const each of this.#sockets.keys()) this.#welcome(each, log, '')
      return
    }
    // A user who may only read can still be listed as a member. Its client then votes, and that is no offence.
    if (!isSync(bytes) && !this.#maySend(attachment)) return
    // After a restart all peers ask at once, and their answers would not fit into the memory.
    if (isSync(bytes) && this.#outbox.isBusy(socket))
      return this.#outbox.retry(socket, () => this.#inTurn((again) => this.#receive(again, socket, bytes)))
    const number = log.ledger.number
    const answer = await log.receive(peer, bytes, payer)
    if (answer === undefined) return this.#remove(socket, 'malformed')
    if (answer.length > 0 && this.#charge(socket, answer.length)) this.#outbox.add(answer, [socket])
    if (log.ledger.number > number) await this.#sendBans()
  }

  #decided({ key, value }: Vertex): void {
    if (!key.startsWith('ban/')) return
    this.ctx.storage.kv.put(UNSENT + key, value === true)
    this.#alarm.noLaterThan(Date.now() + RETRY_MS)
    for (const [socket, each] of this.#sockets) if (this.#isBanned(each)) this.#remove(socket, 'not-allowed')
  }

  #allBans(): BanChanges {
    const entries = [...this.ctx.storage.kv.list<Entry>({ prefix: 'entry/ban/' })]
    return entries.map(([key, { value }]) => [key.slice('entry/'.length), value === true])
  }

  #unsentBans(): BanChanges {
    return [...this.ctx.storage.kv.list<boolean>({ prefix: UNSENT })].map(([key, value]) => [
      key.slice(UNSENT.length),
      value,
    ])
  }

  async #sendBans(): Promise<void> {
    const changes = this.#unsentBans()
    try {
      await this.#tellRoom(changes)
      for (const [key] of changes) this.ctx.storage.kv.delete(UNSENT + key)
    } catch {
      this.#alarm.noLaterThan(Date.now() + RETRY_MS)
    }
  }

  async #tellRoom(changes: BanChanges): Promise<void> {
    // The agreement of a password has its tag in its name, and no room enforces its bans.
    if (changes.length > 0 && !this.#name.includes('\n'))
      await this.env.ROOMS.getByName(this.#name).callFeature('agreement', changes)
  }

  get #listEveryMs(): number {
    return Math.ceil(this.#settings.AGREEMENT_MEMBER_AGE_MS / 12)
  }

  async #listMembers(): Promise<void> {
    const dueAtMs = this.ctx.storage.kv.get<number>('listAtMs') ?? 0
    if (Date.now() < dueAtMs) return this.#alarm.noLaterThan(dueAtMs)
    this.ctx.storage.kv.put('listAtMs', Date.now() + this.#listEveryMs)
    this.#alarm.noLaterThan(Date.now() + this.#listEveryMs)
    await this.#inTurn(async (log) => {
      this.#closeSilent()
      const connected = [...this.#sockets.values()]
        .filter((each) => this.#maySend(each))
        .map((each) => ({
          ...each,
          connectedForMs: Date.now() - each.openedAtMs,
        }))
      const members = log.ledger === undefined || log.ledger.number === 1 ? [] : log.ledger.epoch.members
      const next = nextMembers(members, connected, this.#settings.AGREEMENT_MEMBER_AGE_MS)
      if (next !== undefined) await log.proposeMembers(next)
    })
  }

  #maySend({ leaseId }: Attachment): boolean {
    return ((this.#leases.get(leaseId)?.denied ?? 0) & DENIED.send) === 0
  }

  #isBanned({ peer, userId }: Attachment): boolean {
    return [peer, userId].some((name) => name !== undefined && this.#log?.ledger?.isBanned(name))
  }

  #makeRoomFor(peer: string): void {
    const own = [...this.#sockets].filter(([, each]) => each.peer === peer)
    for (const [socket] of own.slice(0, 1 - PEER_SOCKETS_MAX)) this.#remove(socket, 'edge-busy')
    this.#closeSilent()
  }

  #closeSilent(): void {
    for (const [socket, { openedAtMs }] of this.#sockets) {
      const pingedAtMs = this.ctx.getWebSocketAutoResponseTimestamp(socket)?.getTime() ?? openedAtMs
      // A hidden page may ping only once a minute.
      if (Date.now() - pingedAtMs > 5 * AGREEMENT_PING_MS) this.#remove(socket, 'vanished')
    }
  }

  #charge(socket: WebSocket, cost: number): boolean {
    const attachment = this.#sockets.get(socket)
    if (attachment === undefined) return false
    const paid = take(attachment.paidUntilMs, AGREEMENT_RATE, cost, Date.now())
    if (paid.ok) attachment.paidUntilMs = paid.paidUntilMs
    else this.#remove(socket, 'rate-limited')
    return paid.ok
  }

  #welcome(socket: WebSocket, { edge, ledger }: StoredLog, pass: string): void {
    this.#send(socket, encodeWelcome({ edge, pass, founding: ledger?.founding.bytes ?? new Uint8Array() }))
  }

  #broadcast(frame: Uint8Array, to: Peers | undefined): void {
    const sockets = [...this.#sockets].filter(([, { peer }]) => to?.has(peer) ?? true)
    this.#outbox.add(
      frame,
      sockets.map(([socket]) => socket),
    )
  }

  #send(socket: WebSocket, frame: Uint8Array): void {
    if (this.#unread.add(socket, this.#sockets.get(socket)?.source, frame.length, Date.now()))
      sendTo(socket, frame)
    else this.#remove(socket, 'slow-reader')
  }

  #remove(socket: WebSocket, refusal?: RefusalCode): void {
    if (!this.#sockets.delete(socket)) return
    socket.serializeAttachment(null)
    if (refusal !== undefined) closeWith(socket, refusal)
  }
}
