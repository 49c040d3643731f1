// The server that stores one Yjs document and syncs it with y-websocket clients. Incoming updates
// are buffered briefly, then stored by stored-y-doc.ts, and only then broadcast. The platform holds
// back outgoing frames until earlier writes are durable, so a crash loses no update that a client
// has received.
//
// The object also relays its clients' awareness. On an edge without access control, it deletes an
// idle document, because those of anonymous users would otherwise accumulate.

import { networkOfRoom } from '../../../../protocol/core/base/names.ts'
import { DAY_MS, KIB, MIB } from '../../../../protocol/core/base/units.ts'
import { Budget } from '../../../../protocol/core/edge/budget/budget.ts'
import { ASSUMED_LIFETIME_DAYS } from '../../../../protocol/core/edge/budget/limits.ts'
import { type Amount, NOTHING, plus } from '../../../../protocol/core/edge/budget/machine.ts'
import { fromStoredPayer, type Payer } from '../../../../protocol/core/edge/budget/payer.ts'
import { findQuotaProblem } from '../../../../protocol/core/edge/budget/quota.ts'
import { COMPAT_BINDING } from '../../../../protocol/core/edge/compat/object-name.ts'
import type { ServiceEnv } from '../../../../protocol/core/edge/service-object.ts'
import {
  type AwarenessClock,
  AwarenessTable,
} from '../../../../protocol/features/compat/y-websocket/awareness.ts'
import {
  AWARENESS_QUERY,
  type AwarenessEntry,
  awarenessFrame,
  parseYjsFrame,
  syncFrame,
} from '../../../../protocol/features/compat/y-websocket/frames.ts'
import {
  IDLE_DAYS,
  Y_WEBSOCKET_LIMITS,
} from '../../../../protocol/features/compat/y-websocket/limits.ts'
import { CompatServer } from '../../../core/compat/compat-server.ts'
import { CompatSockets } from '../../../core/compat/compat-sockets.ts'
import { logFailure } from '../../../core/log-failure.ts'
import type { AcceptResult } from '../../../core/sockets/socket-object.ts'
import type { SocketSettings } from '../../../core/sockets/sockets.ts'
import type { Upgrade } from '../../../core/sockets/upgrade.ts'
import { deleteEverything } from '../../../core/storage-events.ts'
import { StoredYDoc } from './stored-y-doc.ts'

/**
 * Minimum interval between two writes to the document. The first update after a pause is written
 * immediately, and later ones are buffered.
 */
const WRITE_INTERVAL_MS = 200
/** Buffered updates are written early once they exceed this size, to limit memory use. */
const BUFFERED_BYTES_MAX = MIB
/**
 * The first write creates a table, an expiry with its alarm, and an entry in the backup catalog.
 * All of these are deleted when the document expires.
 */
const NEW_DOCUMENT_COST = { rows: 14, bytes: 24 * KIB } as const

/**
 * The storage key for the time of the document's last use, which is updated once a day. A document
 * without this key never expires.
 */
const USED_AT_KEY = 'used-at'

/** A y-websocket client does not reconnect after a close code from 4400 to 4499. */
const CLOSE_DOCUMENT_FULL = 4413
const CLOSE_QUOTA = 4429

/**
 * One socket's buffered updates, which go into the next write. They are stored even if the socket
 * closes first.
 */
interface BufferedUpdates {
  /** Whose storage budget the write is charged to. */
  readonly payer: Payer
  /** True on an open edge, where idle documents are deleted. */
  readonly isOpenEdge: boolean
  readonly updates: Uint8Array[]
  /**
   * True if any of the updates is a live edit (an `update` frame). If a live edit builds on edits
   * that we lack, we ask the client for the missing ones. We do not ask after a `difference` frame,
   * which already holds everything that the client has.
   */
  hasLiveUpdate: boolean
}

type Settings = SocketSettings & ServiceEnv

export class YWebsocketRoom extends CompatServer<Settings> {
  #document = new StoredYDoc(this.ctx.storage)
  readonly #budget = new Budget(
    this.env,
    networkOfRoom(this.ctx.id.name ?? ''),
    Date.now,
    logFailure,
  )
  readonly #buffered = new Map<WebSocket, BufferedUpdates>()
  #bufferedBytes = 0
  /** A timer that holds back further writes for `WRITE_INTERVAL_MS` after each write. */
  #writeTimer: ReturnType<typeof setTimeout> | null = null
  readonly #awareness = new AwarenessTable<WebSocket>()
  /**
   * We save the awareness clocks as each socket's data, so that they survive hibernation.
   */
  readonly sockets = new CompatSockets<readonly AwarenessClock[]>(this.ctx, this.env, {
    binding: COMPAT_BINDING,
    limits: Y_WEBSOCKET_LIMITS,
    onLeave: (socket, clocks) => this.#announceDeparture(socket, clocks),
  })

  constructor(ctx: DurableObjectState, env: Settings) {
    super(ctx, env)
    for (const { socket, data: saved } of this.sockets.listData()) {
      this.#awareness.restore(socket, saved)
    }
  }

  accept(upgrade: Upgrade): AcceptResult {
    return this.sockets.acceptOrRefuse(upgrade, (socket) => {
      // Opening an empty document must not write anything, so its first edit starts the expiry.
      if (!this.#isOpenEdge(socket)) {
        this.ctx.storage.kv.delete(USED_AT_KEY)
      } else if (!this.#document.isEmpty) {
        this.#startOrRenewExpiry()
      }

      this.#requestDifference(socket)
      this.#sendAwareness(socket)

      // Hibernation loses the awareness states, so their owners must send them again.
      for (const other of this.#awareness.socketsToQuery()) {
        this.sockets.send(other, AWARENESS_QUERY)
      }
    })
  }

  webSocketMessage(socket: WebSocket, data: ArrayBuffer | string): void {
    // The protocol has no text frames, so we treat one like an empty frame, which is malformed.
    const bytes = typeof data === 'string' ? new Uint8Array() : new Uint8Array(data)

    // We use a close code that stops the client from reconnecting. After the usual refusal, it
    // would reconnect and send the same oversized update again.
    if (bytes.length > Y_WEBSOCKET_LIMITS.frameLengthMax) {
      return this.#closeForGood(socket, CLOSE_DOCUMENT_FULL, 'too-large')
    }

    if (!this.sockets.charge(socket, bytes.length)) {
      return
    }

    const frame = parseYjsFrame(bytes)
    if (frame === undefined) {
      this.sockets.close(socket, 'malformed')
      return
    }

    switch (frame.kind) {
      case 'awareness':
        return this.#receiveAwareness(socket, frame.entries)
      case 'query':
        return this.#sendAwareness(socket)
      case 'state-vector':
        return this.#sendDifference(socket, frame.bytes)
      case 'difference':
      case 'update':
        return this.#receiveUpdate(socket, frame.bytes, frame.kind)
    }
  }

  /** Deletes the document if it has expired. If it may expire later, this sets the next alarm. */
  override async alarm(): Promise<void> {
    const { storage } = this.ctx
    const hasClients = this.sockets.all.size > 0
    const usedAtMs = storage.kv.get<number>(USED_AT_KEY)
    if (usedAtMs === undefined) {
      return
    }

    if (hasClients) {
      return this.#recordUse()
    }

    // The last client may have left up to a day after the recorded use.
    const dueAtMs = usedAtMs + (IDLE_DAYS + 1) * DAY_MS
    if (dueAtMs > Date.now()) {
      void storage.setAlarm(dueAtMs)
      return
    }

    // This drops the copy in memory. The new instance reads nothing until it is first used.
    this.#document = new StoredYDoc(storage)
    await deleteEverything(storage)
  }

  /** Makes the document expire, or records another use if the last one was a day ago or more. */
  #startOrRenewExpiry(): void {
    const usedAtMs = this.ctx.storage.kv.get<number>(USED_AT_KEY)
    if (usedAtMs === undefined || Date.now() - usedAtMs >= DAY_MS) {
      this.#recordUse()
    }
  }

  /** Records a use, and sets an alarm for tomorrow to check whether a client is still connected. */
  #recordUse(): void {
    this.ctx.storage.kv.put(USED_AT_KEY, Date.now())
    void this.ctx.storage.setAlarm(Date.now() + DAY_MS)
  }

  /** Only an edge with access control limits how long a socket may stay (`untilMs`). */
  #isOpenEdge(socket: WebSocket): boolean {
    return this.sockets.tagsOf(socket).untilMs === undefined
  }

  /** Closes a socket with one of our own codes, after which the client does not reconnect. */
  #closeForGood(socket: WebSocket, code: number, reason: string): void {
    this.sockets.handleClose(socket, code, reason)
  }

  #receiveUpdate(socket: WebSocket, update: Uint8Array, kind: 'difference' | 'update'): void {
    const payer = fromStoredPayer(this.sockets.tagsOf(socket))
    const buffered = this.#buffered.get(socket) ?? {
      payer,
      isOpenEdge: this.#isOpenEdge(socket),
      updates: [],
      hasLiveUpdate: false,
    }

    buffered.updates.push(update)
    buffered.hasLiveUpdate ||= kind === 'update'
    this.#buffered.set(socket, buffered)
    this.#bufferedBytes += update.length

    const mayWriteNow = this.#writeTimer === null
    if (mayWriteNow || this.#bufferedBytes > BUFFERED_BYTES_MAX) {
      this.#writeBuffered()
    }
  }

  #writeBuffered(): void {
    clearTimeout(this.#writeTimer)
    this.#writeTimer = null

    if (this.#buffered.size === 0) {
      return
    }

    // While we wait for the budget, the document holds a change that is not yet stored, so other
    // events must be blocked.
    void this.ctx.blockConcurrencyWhile(async () => {
      for (const [socket, buffered] of this.#buffered) {
        try {
          await this.#write(socket, buffered)
        } catch (error) {
          const quota = findQuotaProblem(error)
          if (quota === undefined) {
            throw error
          }

          this.#closeForGood(socket, CLOSE_QUOTA, `quota ${quota}`)
        }
      }

      this.#buffered.clear()
      this.#bufferedBytes = 0
      this.#writeTimer = setTimeout(() => this.#writeBuffered(), WRITE_INTERVAL_MS)
    })
  }

  /** Stores one socket's updates and broadcasts what was new, or else closes that socket. */
  async #write(
    socket: WebSocket,
    { payer, isOpenEdge, updates, hasLiveUpdate }: BufferedUpdates,
  ): Promise<void> {
    const isNew = this.#document.isEmpty
    const creationCost = isNew ? NEW_DOCUMENT_COST : NOTHING
    const retentionDays = isOpenEdge ? IDLE_DAYS : ASSUMED_LIFETIME_DAYS
    const pay = (amount: Amount) =>
      this.#budget.pay(payer, { ...plus(amount, creationCost), retentionDays })

    const applied = await this.#document.apply(updates, pay)
    if (applied === 'malformed') {
      return this.sockets.close(socket, applied)
    }

    if (applied === 'too-large') {
      return this.#closeForGood(socket, CLOSE_DOCUMENT_FULL, applied)
    }

    if (applied.change !== undefined) {
      if (isOpenEdge && isNew) {
        this.#startOrRenewExpiry()
      }

      // The sender receives the change too, because Yjs may have removed redundant formatting.
      this.#broadcast(syncFrame('update', applied.change))
    }

    if (applied.hasGap && hasLiveUpdate) {
      this.#requestDifference(socket)
    }
  }

  #receiveAwareness(socket: WebSocket, entries: readonly AwarenessEntry[]): void {
    const isFirstFrame = this.sockets.getData(socket) === undefined
    const changed = this.#awareness.receive(socket, entries, Date.now())
    if (isFirstFrame || changed.length > 0) {
      this.sockets.setData(socket, this.#awareness.listClocks(socket))
    }

    // The sender receives its own entries too, because a client reconnects after 30 s without any
    // frame.
    if (changed.length > 0) {
      this.#broadcast(awarenessFrame(changed))
    }

    // With several entries, we could not tell which is the client's own.
    if (isFirstFrame && changed.length === 1) {
      this.#makeClientAdvanceClock(socket, changed)
    }
  }

  /**
   * A reconnecting client reuses its old awareness clock, so the others would ignore its state. If
   * we tell it that its state was removed, it increments the clock and sends the state again.
   */
  #makeClientAdvanceClock(socket: WebSocket, ownEntries: readonly AwarenessEntry[]): void {
    const removals = ownEntries.map((entry) => ({ ...entry, state: null }))
    this.sockets.send(socket, awarenessFrame(removals))
  }

  /** Tells the others that the clients of a closed socket have left. */
  #announceDeparture(socket: WebSocket, savedClocks: readonly AwarenessClock[]): void {
    // If the close event woke the object, the constructor did not see this socket.
    this.#awareness.restore(socket, savedClocks)

    const removals = this.#awareness.leave(socket)
    if (removals.length > 0) {
      this.#broadcast(awarenessFrame(removals))
    }
  }

  /** Sends our state vector, which the client answers with the edits that we lack. */
  #requestDifference(socket: WebSocket): void {
    this.#sendRateLimited(socket, syncFrame('state-vector', this.#document.stateVector()))
  }

  #sendDifference(socket: WebSocket, stateVector: Uint8Array): void {
    const difference = this.#document.difference(stateVector)
    if (difference === undefined) {
      this.sockets.close(socket, 'malformed')
    } else {
      this.#sendRateLimited(socket, syncFrame('difference', difference))
    }
  }

  #sendAwareness(socket: WebSocket): void {
    this.#sendRateLimited(socket, awarenessFrame(this.#awareness.current(Date.now())))
  }

  /**
   * Responses count against the socket's rate limit, because a four-byte frame can request the
   * whole document.
   */
  #sendRateLimited(socket: WebSocket, frame: Uint8Array): void {
    if (this.sockets.charge(socket, frame.length)) {
      this.sockets.send(socket, frame)
    }
  }

  #broadcast(frame: Uint8Array): void {
    for (const socket of this.sockets.all.keys()) {
      this.sockets.send(socket, frame)
    }
  }
}
