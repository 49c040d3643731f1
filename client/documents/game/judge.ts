// The host's side of a game. Every tab has a judge, which acts only while that tab is the host: it
// writes the first state, assigns the seats, and runs the players' moves.

import { equalBytes } from '../../../protocol/core/base/bytes.ts'
import { encodeCbor } from '../../../protocol/core/base/cbor.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { KIB } from '../../../protocol/core/base/units.ts'
import {
  assignSeats,
  extendHistory,
  type StoredState,
  toSeats,
  toStoredState,
  type Version,
} from '../../../protocol/documents/game.ts'
import { type Contact, type Fields, logToConsole, type RoomPeer } from '../../core/index.ts'
import type { GameMove, GameOptions } from './api.ts'
import {
  type DoneReply,
  GAME_NAME,
  type MoveReply,
  type MoveRequest,
  onReplaced,
  type Table,
} from './table.ts'

export type Rules = GameOptions<unknown, Record<string, GameMove<unknown, Fields>>>

/**
 * A tab that joins a game twice has two judges, and both get each request. The first one claims it
 * here, so that the move runs once.
 */
const claimedRequests = /* @__PURE__ */ new WeakSet<object>()

const playerOf = ({ userId, id }: Contact) => userId ?? id

/**
 * Each move stores and sends the whole state. Up to this size, it fits into a live frame, and so
 * reaches the players at once. A move that exceeds it is declined. The same limit serves for
 * replies.
 */
const VALUE_BYTES_MAX = 60 * KIB

function encode(value: unknown, what: string): Uint8Array {
  const bytes = encodeCbor([value], `joinGame: ${what}`)
  if (bytes.length > VALUE_BYTES_MAX) {
    const problem = `joinGame: the ${what} has ${bytes.length} bytes; ${VALUE_BYTES_MAX} are allowed`
    throw new WaypostError('too-large', problem)
  }

  return bytes
}

export class Judge {
  readonly #table: Table
  readonly #rules: Rules
  /** The sync with which our latest term began. One that has failed is forgotten, and repeated. */
  #takeover: { readonly term: number; readonly sync: Promise<void> } | undefined
  #syncedTerm: number | undefined

  constructor(table: Table, rules: Rules) {
    this.#table = table
    this.#rules = rules

    const { room, stored, document } = table
    const untilClosed = { signal: document.signal }

    // No call waits for these updates. If one fails, the next event or move repeats it.
    const update = () => this.update().catch(logToConsole)
    stored.on('change', update, untilClosed)
    for (const event of ['host', 'join', 'leave'] as const) {
      room.on(event, update, untilClosed)
    }

    const onRequest = (
      request: MoveRequest,
      info: { from: RoomPeer<Fields>; signal: AbortSignal },
    ) => {
      if (claimedRequests.has(info)) {
        return undefined
      }

      claimedRequests.add(info)
      return this.#answer(request, info.from, info.signal)
    }

    room.channel<MoveRequest>(GAME_NAME).on('message', onRequest, untilClosed)
  }

  /** If this tab is the host, makes sure that there is a state, and that the seats are right. */
  async update(): Promise<void> {
    await this.#takeOver()

    if (this.#mayAct) {
      this.#prepareTable()
    }
  }

  get #mayAct(): boolean {
    const { room, document } = this.#table
    const isSyncedHost = room.host.isSelf && room.host.term === this.#syncedTerm
    const mayWrite = document.role !== 'read' && !document.signal.aborted

    return isSyncedHost && mayWrite
  }

  /** A new host's copy may be out of date, so it acts only once it has synced. */
  async #takeOver(): Promise<void> {
    const { isSelf, term } = this.#table.room.host
    if (!isSelf) {
      return
    }

    if (this.#takeover?.term !== term) {
      this.#takeover = { term, sync: this.#sync() }
    }

    await this.#takeover.sync
  }

  async #sync(): Promise<void> {
    const { room, document } = this.#table
    const { host } = room
    const replaced = new AbortController()
    const stopWatching = onReplaced(room, host, () => replaced.abort())

    try {
      await document.sync({ signal: replaced.signal })
      this.#syncedTerm = host.term
    } catch (error) {
      // The failure only matters while we are still the host.
      if (room.host === host && !document.signal.aborted) {
        this.#takeover = undefined
        throw error
      }
    } finally {
      stopWatching()
    }
  }

  #prepareTable(): void {
    const { room, access, stored } = this.#table
    if (toStoredState(stored.get('state')) === undefined) {
      const state = this.#rules.initial()
      encode(state, 'state') // This throws if it is too large.
      stored.set('state', { state, history: extendHistory([], room.host.term) })
    }

    // A read-only peer could not move, so it only watches.
    const senders = access.members.filter((member) => access.findSender(member) !== undefined)
    const senderIds = new Set(senders.map(({ connectionId }) => connectionId))
    const present = room.everyone
      .filter(({ isSelf, connectionId }) => isSelf || senderIds.has(connectionId))
      .map((peer) => ({ player: playerOf(peer), connectionId: peer.connectionId }))

    const before = toSeats(stored.get('seats'))
    const seats = assignSeats(before, present, this.#rules.seats ?? 0)
    if (!equalBytes(encodeCbor(seats, 'seats'), encodeCbor(before, 'seats'))) {
      stored.set('seats', seats)
    }
  }

  async #answer(
    request: MoveRequest,
    from: RoomPeer<Fields>,
    signal: AbortSignal,
  ): Promise<MoveReply> {
    await this.#takeOver()
    signal.throwIfAborted()

    // Nothing is awaited from here on, so we are still the host when we write.
    if (!this.#mayAct) {
      return { kind: 'not-host' }
    }

    this.#prepareTable()

    const seats = toSeats(this.#table.stored.get('seats'))
    const isSeated = seats.some((seat) => seat?.tabs.at(-1) === from.connectionId)
    if (this.#rules.seats !== undefined && !isSeated) {
      return { kind: 'no-seat' }
    }

    return this.#runMove(request, from)
  }

  #runMove([name, argument]: MoveRequest, from: RoomPeer<Fields>): DoneReply {
    const { room, stored } = this.#table
    const { moves } = this.#rules
    if (!Object.hasOwn(moves, name)) {
      throw new TypeError('joinGame: a player has sent a move that is not in `moves`')
    }

    // This is a copy, so a move that throws leaves no trace.
    const { state, history } = stored.get('state') as StoredState
    const before = encodeCbor([state], 'state')

    const result = moves[name]?.(state, argument as never, { from, player: playerOf(from) })
    if (result instanceof Promise) {
      throw new TypeError(`joinGame: the move '${name}' must not be async`)
    }

    const hasChanged = !equalBytes(encode(state, 'state'), before)
    const nextHistory = hasChanged ? extendHistory(history, room.host.term) : history
    const reply: DoneReply = { kind: 'done', result, version: nextHistory.at(-1) as Version }

    // A reply that cannot be sent fails the move, so it must do that before the move counts.
    encode(reply, 'reply')

    if (hasChanged) {
      stored.set('state', { state, history: nextHistory })
    }

    return reply
  }
}
