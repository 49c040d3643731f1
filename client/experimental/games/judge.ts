// The host's side of a game. Every tab has a judge, which acts only while that tab is the host: it
// assigns the seats, runs the players' moves and the deadline, and publishes the result.
//
// A new host syncs, and then writes everything again under its own term. From then on, nothing that
// an earlier host writes can surface (see host-map.ts).

import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import { encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import {
  addNewFields,
  assignSeats,
  extendHistory,
  mayHaveFrozen,
  nextWakeMs,
  pendingDeadline,
  type StoredState,
  termOf,
  toSeats,
  toStoredState,
  type Version,
} from '../../../protocol/experimental/games/game.ts'
import { isLaterTerm } from '../../../protocol/features/documents/host-writes.ts'
import {
  type Alarm,
  type Fields,
  logToConsole,
  nowMs,
  type RoomPeer,
  setAlarm,
} from '../../core/index.ts'
import type { GameMoveInfo } from './api.ts'
import { listTabs, playerOf } from './attendance.ts'
import { Publisher } from './publisher.ts'
import { encode, explainFailure, runMove } from './run-move.ts'
import {
  type DoneReply,
  GAME_NAME,
  isReadOnly,
  JOINED_CHANNEL,
  type MoveReply,
  type MoveRequest,
  onReplaced,
  type PublishTarget,
  type Rules,
  readSeats,
  type Table,
} from './table.ts'

/**
 * A tab that joins a game twice has two judges, and both get each request. The first one claims it
 * here, so that the move runs once.
 */
const claimedRequests = /* @__PURE__ */ new WeakSet<object>()

export class Judge {
  readonly #table: Table
  readonly #rules: Rules
  /** The sync with which our latest term began. One that has failed is forgotten, and repeated. */
  #takeover: { readonly term: number; readonly sync: Promise<void> } | undefined
  #syncedTerm: number | undefined
  #publisher: Publisher | undefined
  #hasSeenPlayers = false
  #alarm: Alarm | undefined

  constructor(table: Table, rules: Rules) {
    this.#table = table
    this.#rules = rules
    this.#publisher = rules.publish && new Publisher(table, rules.publish)

    const { room, stored, document } = table
    const untilClosed = { signal: document.signal }
    document.signal.addEventListener('abort', () => this.#alarm?.cancel())

    const { others } = table.attendance
    room.on('leave', ({ connectionId }) => others.delete(connectionId), untilClosed)

    // No call waits for these updates. If one fails, the next event or move repeats it.
    const update = () => this.update().catch(logToConsole)
    stored.on('change', update, untilClosed)
    for (const event of ['host', 'join', 'leave'] as const) {
      room.on(event, update, untilClosed)
    }

    const onJoined = (isWatching: boolean, { from }: { from: RoomPeer<Fields> }) => {
      others.set(from.connectionId, isWatching === true)
      void update()
    }

    room.channel<boolean>(JOINED_CHANNEL).on('message', onJoined, untilClosed)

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

  /** If this tab is the host, brings everything that it is responsible for up to date. */
  async update(): Promise<void> {
    this.#hasSeenPlayers ||= readSeats(this.#table, this.#rules).some((seat) => seat?.peer)
    await this.#takeOver()

    this.#alarm?.cancel()
    if (this.#mayAct) {
      this.#prepareTable()
      this.#setAlarm()
      this.#publisher?.publish(this.#readState().state)
    }
  }

  setPublish(target: PublishTarget): void {
    this.#publisher?.stop()
    this.#publisher = new Publisher(this.#table, target)
    this.update().catch(logToConsole)
  }

  get #mayAct(): boolean {
    const { room, document, stored } = this.#table
    const { isSelf, term } = room.host
    const mayWrite = !isReadOnly(this.#table) && !document.signal.aborted
    if (!isSelf || term !== this.#syncedTerm || !mayWrite) {
      return false
    }

    // Our successor's first write can arrive before the news that we have been replaced.
    const current = toStoredState(stored.get('state'))
    return current === undefined || !isLaterTerm(termOf(current), term, room.now())
  }

  /** Returns a copy, so changes to it leave no trace until they are stored. */
  #readState(): StoredState {
    return this.#table.stored.get('state') as StoredState
  }

  /** After a freeze, we sync again before we act. That shows whether we have a successor. */
  async #catchUp(dueMs: number): Promise<void> {
    if (mayHaveFrozen(dueMs, this.#table.room.now())) {
      this.#takeover = undefined
      this.#syncedTerm = undefined

      // Whatever is skipped during this sync must be made up for afterwards.
      await this.update()
    }

    await this.#takeOver()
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
    const { room, stored } = this.#table
    const { term } = room.host

    const current = toStoredState(stored.get('state'))
    const isFirstWrite = current === undefined || termOf(current) !== term
    if (isFirstWrite) {
      const initial = this.#rules.initial()
      const base = addNewFields(current ?? { state: initial, history: [] }, initial)
      encode(base.state, 'state') // This throws if it is too large.
      stored.set('state', { ...base, history: extendHistory(base.history, term) })
    }

    const before = toSeats(stored.get('seats'))
    const seatedTabs = before.flatMap((seat) => seat?.tabs ?? [])
    const seats = assignSeats(before, listTabs(this.#table, seatedTabs), {
      count: this.#rules.seats ?? 0,
      nowMs: room.now(),
      hasSeenPlayers: this.#hasSeenPlayers,
    })

    if (isFirstWrite || !equalBytes(encodeCbor(seats, 'seats'), encodeCbor(before, 'seats'))) {
      stored.set('seats', seats)
    }
  }

  // ---- time -------------------------------------------------------------------------------------

  #findDeadline(): number | undefined {
    const current = this.#readState()
    return pendingDeadline(current, this.#rules.deadline?.at(current.state))
  }

  #setAlarm(): void {
    const { room, stored } = this.#table
    const wakeMs = nextWakeMs(toSeats(stored.get('seats')), this.#findDeadline())
    if (wakeMs === Number.POSITIVE_INFINITY) {
      return
    }

    const delayMs = Math.max(1, wakeMs - room.now())
    const dueMs = room.now() + delayMs
    this.#alarm = setAlarm(nowMs() + delayMs, () => this.#wake(dueMs).catch(logToConsole))
  }

  async #wake(dueMs: number): Promise<void> {
    await this.#catchUp(dueMs)

    if (this.#mayAct) {
      this.#prepareTable()
      this.#runDeadlineIfDue()
    }

    await this.update()
  }

  #runDeadlineIfDue(): void {
    const { room, stored } = this.#table
    const atMs = this.#findDeadline()
    if (atMs === undefined || atMs > room.now()) {
      return
    }

    const current = this.#readState()
    let { state } = current
    try {
      const seats = readSeats(this.#table, this.#rules)
      runMove(state, () => this.#rules.deadline?.run(state, { seats }))
    } catch (error) {
      // The deadline still counts as run, because it would otherwise fail again without end.
      logToConsole(error)
      state = this.#readState().state
    }

    const history = extendHistory(current.history, room.host.term)
    stored.set('state', { ...current, state, history, expiredAtMs: atMs })
  }

  // ---- moves ------------------------------------------------------------------------------------

  async #answer(
    [name, argument, sentAtMs]: MoveRequest,
    from: RoomPeer<Fields>,
    signal: AbortSignal,
  ): Promise<MoveReply> {
    // A move can overtake the message that its tab has joined.
    const { others } = this.#table.attendance
    if (!others.has(from.connectionId)) {
      others.set(from.connectionId, false)
    }

    await this.#catchUp(sentAtMs)
    signal.throwIfAborted()

    // Nothing is awaited from here on, so we are still the host when we write.
    if (!this.#mayAct) {
      return { kind: 'not-host' }
    }

    this.#prepareTable()

    // The alarm may ring a little late, which must not give a player more time.
    this.#runDeadlineIfDue()

    const player = playerOf(from)
    const seats = readSeats(this.#table, this.#rules)
    const index = seats.findIndex((taken) => taken?.peer?.connectionId === from.connectionId)
    const seat = index === -1 ? undefined : index
    if (this.#rules.seats !== undefined && seat === undefined) {
      return { kind: seats.some((taken) => taken?.player === player) ? 'newer-tab' : 'no-seat' }
    }

    try {
      return this.#applyMove(name, argument, { from, player, seat, seats })
    } catch (error) {
      return { kind: 'declined', message: explainFailure(error) }
    }
  }

  #applyMove(name: string, argument: unknown, info: GameMoveInfo<Fields>): DoneReply {
    const { room, stored } = this.#table
    const { moves } = this.#rules
    if (!Object.hasOwn(moves, name)) {
      throw new Error("it is not in the host's `moves`")
    }

    const current = this.#readState()
    const { state } = current
    const { result, hasChanged } = runMove(state, () => moves[name]?.(state, argument, info))

    const history = hasChanged ? extendHistory(current.history, room.host.term) : current.history
    const reply: DoneReply = { kind: 'done', result, version: history.at(-1) as Version }

    // A reply that cannot be sent fails the move, so it must do that before the move counts.
    encode(reply, 'reply')

    if (hasChanged) {
      stored.set('state', { ...current, history })
    }

    return reply
  }
}
