// The entry point of `waypost/experimental/games`. The state and the seats are two keys of a
// `hostMap` in the room's document, and a move is a request to the room's host.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { orAborted, SerialQueue } from '../../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import {
  addNewFields,
  isRollback,
  type StoredState,
  toStoredState,
} from '../../../protocol/experimental/games/game.ts'
import {
  type CallOptions,
  checkOptions,
  type DeclaredPresence,
  type Fields,
  getApplicationRoom,
  Listeners,
  logToConsole,
  nowMs,
  type Room,
  whenReady,
  within,
} from '../../core/index.ts'
import { hostMap, openDocument } from '../../features/documents/index.ts'
import type { Game, GameMove, GameOptions } from './api.ts'
import { getAttendance, informHost, keepHostInformed } from './attendance.ts'
import { Judge } from './judge.ts'
import { sendMove, waitUntilShown } from './send-move.ts'
import {
  GAME_NAME,
  isReadOnly,
  type PublishTarget,
  type Rules,
  readSeats,
  type Table,
  waitForState,
} from './table.ts'

export type {
  Frozen,
  Game,
  GameMove,
  GameMoveInfo,
  GameOptions,
  GamePublishOptions,
  GameSeat,
} from './api.ts'

/** How long `leave()` waits for the host to free the seat. After that, it leaves anyway. */
const LEAVE_WAIT_MS = 1_000

/**
 * Joins the room's game, and resolves once its state is up to date. The room's host runs all moves,
 * and keeps the state in the room's document, so that late joiners and the next host have it. Any
 * peer can become the host, so everyone in the room must call this.
 *
 * @throws {WaypostError} `not-allowed` if the room has neither a password nor tokens.
 * @example
 * const game = await joinGame(room, {
 *   initial: () => ({ winner: '' }),
 *   moves: { buzz: (state, _, { player }) => (state.winner ||= player) },
 * })
 * game.on('change', () => console.log(game.state.winner))
 * await game.move('buzz')
 */
export function joinGame<
  State extends object,
  Moves extends Record<string, GameMove<State, Presence>>,
  Presence extends object = DeclaredPresence,
>(
  room: Room<Presence>,
  options: GameOptions<State, Moves, Presence>,
): Promise<Game<State, Moves, Presence>>
export async function joinGame(anyRoom: Room<Fields>, rules: Rules): Promise<unknown> {
  const startedAtMs = nowMs()
  await whenReady(anyRoom, 'joinGame', rules)

  const room = anyRoom as Table['room']
  const access = getApplicationRoom(room, 'joinGame')
  checkRules(rules)

  const { timeoutMs = DEFAULT_TIMEOUT_MS } = rules
  const timeoutError = () =>
    new WaypostError('timeout', `joinGame did not finish in ${timeoutMs} ms`, {
      hint: 'The edge may be unreachable, or the host may not have called `joinGame()`.',
    })
  const remainingMs = Math.max(1, timeoutMs - Math.floor(nowMs() - startedAtMs))
  const limits = { timeoutMs: remainingMs, signal: rules.signal, closed: room.signal, timeoutError }

  return within('joinGame', limits, async (signal) => {
    const document = openDocument(room)

    try {
      const stored: Table['stored'] = hostMap(document, GAME_NAME, room)
      const table: Table = { room, access, attendance: getAttendance(room), document, stored }
      table.attendance.isWatching = rules.watch ?? false

      const judge = new Judge(table, rules)
      if (rules.seats !== undefined) {
        keepHostInformed(table)
      }

      await Promise.all([document.sync({ signal, timeoutMs }), judge.update()])

      // In a new game, a player has to wait until the host has written the first state. A read-only
      // tab may be alone, and then nobody would write it.
      if (!isReadOnly(table)) {
        await waitForState(table, () => true, AbortSignal.any([signal, document.signal]))
      }

      return createGame(table, rules, judge)
    } catch (error) {
      // The caller needs to know why joining has failed, and not why closing has.
      await document.close().catch(logToConsole)
      throw error
    }
  })
}

function checkRules(rules: Rules): void {
  checkOptions('joinGame', rules, [
    'initial',
    'moves',
    'seats',
    'deadline',
    'publish',
    'watch',
    'timeoutMs',
    'signal',
  ])
  if (
    typeof rules?.initial !== 'function' ||
    typeof rules.moves !== 'object' ||
    rules.moves === null
  ) {
    throw new TypeError('joinGame: pass a function as `initial`, and an object as `moves`')
  }

  const { seats = 1, deadline, publish } = rules
  if (deadline && (typeof deadline.at !== 'function' || typeof deadline.run !== 'function')) {
    throw new TypeError('joinGame: `deadline` needs the functions `at` and `run`')
  }

  if (publish) {
    checkPublish('joinGame', publish)
  }

  if (!Number.isInteger(seats) || seats < 1) {
    throw new RangeError('joinGame: seats must be a positive integer')
  }
}

function checkPublish(call: string, publish: PublishTarget): void {
  if (!(publish?.document?.doc && publish.name && typeof publish.select === 'function')) {
    throw new TypeError(
      `${call}: \`publish\` needs a \`document\`, a \`name\` and a function \`select\``,
    )
  }
}

/** Bytes cannot be frozen, and only the types keep a Map or a Set from being changed. */
function deepFreeze<Value>(value: Value): Value {
  if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value)) {
    return value
  }

  const isCollection = value instanceof Map || value instanceof Set
  for (const item of isCollection ? value.values() : Object.values(value)) {
    deepFreeze(item)
  }

  return Object.freeze(value)
}

function createGame(table: Table, rules: Rules, judge: Judge) {
  const { room, stored, document } = table
  const untilClosed = { signal: document.signal }

  type Events = { change(): void; rollback(previous: unknown): void }
  const listeners = new Listeners<Events>('game', ['change', 'rollback'])

  // We show our own initial values in place of those that no host has written yet. They are copied,
  // because what we show is frozen.
  const initial = structuredClone(rules.initial())
  const toShown = (latest: StoredState) => deepFreeze(addNewFields(latest, initial))

  let current = toShown(toStoredState(stored.get('state')) ?? { state: initial, history: [] })
  let seats = readSeats(table, rules)

  /** Returns true if the seats have changed. A peer is a new object after each of its changes. */
  const updateSeats = () => {
    const latest = readSeats(table, rules)
    const hasChanged = latest.some(
      (seat, index) => seat?.player !== seats[index]?.player || seat?.peer !== seats[index]?.peer,
    )

    seats = hasChanged ? latest : seats
    return hasChanged
  }

  const onStored = (changes: readonly { key: string; value: unknown }[]) => {
    const previous = current
    const changed = toStoredState(changes.find(({ key }) => key === 'state')?.value)
    current = changed === undefined ? previous : toShown(changed)
    updateSeats()

    if (isRollback(previous.history, current.history)) {
      listeners.emit('rollback', previous.state)
    }

    listeners.emit('change')
  }

  const onRoomChange = () => {
    if (updateSeats()) {
      listeners.emit('change')
    }
  }

  stored.on('change', onStored, untilClosed)
  room.on('change', onRoomChange, untilClosed)

  const on: typeof listeners.add = (event, listener, options) =>
    listeners.add(event, listener, options)
  const setWatching = createSetWatching(table, rules, judge, (check) => on('change', check))

  return {
    get state() {
      return current.state
    },
    get seats() {
      return seats
    },
    get seat() {
      const index = seats.findIndex((seat) => seat?.peer?.isSelf)
      return index === -1 ? undefined : index
    },
    move: createMove(table, rules),
    setWatching,
    leave: () => leave(table, setWatching),
    setPublish(publish: PublishTarget) {
      checkPublish('setPublish', publish)
      document.signal.throwIfAborted()
      judge.setPublish(publish)
    },
    on,
  }
}

async function leave({ room, document }: Table, setWatching: ReturnType<typeof createSetWatching>) {
  try {
    await setWatching(true, { timeoutMs: LEAVE_WAIT_MS })
  } catch (error) {
    // We leave in any case. A host that has not heard from us frees the seat when its hold ends.
    const isExpected = (error as WaypostError).code === 'timeout' || document.signal.aborted
    if (!isExpected) {
      logToConsole(error)
    }
  }

  await room.close()
}

function createSetWatching(
  table: Table,
  rules: Rules,
  judge: Judge,
  onChange: (listener: () => void) => () => void,
) {
  const { document } = table

  /** True once the host has freed our seat, or has given us one if it can. */
  const isSeatSettled = () => {
    const seats = readSeats(table, rules)
    const hasSeat = seats.some((seat) => seat?.peer?.isSelf)
    return table.attendance.isWatching ? !hasSeat : hasSeat || !seats.includes(undefined)
  }

  return async (isWatching: boolean, options: CallOptions = {}) => {
    checkOptions('setWatching', options, ['timeoutMs', 'signal'])
    if (typeof isWatching !== 'boolean') {
      throw new TypeError('setWatching: pass true or false')
    }

    if (!isWatching && isReadOnly(table)) {
      throw new WaypostError('not-allowed', 'setWatching: this tab is read-only', {
        hint: 'Offer a seat only to a tab that may play. A read-only tab can only watch.',
      })
    }

    const { timeoutMs = DEFAULT_TIMEOUT_MS } = options
    const limits = { ...options, timeoutMs, closed: document.signal }

    await within('setWatching', limits, async (signal) => {
      table.attendance.isWatching = isWatching
      await Promise.all([informHost(table), judge.update()])

      const { promise, resolve } = Promise.withResolvers<void>()
      const check = () => isSeatSettled() && resolve()
      const stop = onChange(check)
      check()

      await orAborted(promise, signal).finally(stop)
    })
  }
}

function createMove(table: Table, { moves }: Rules) {
  const { document } = table

  // A move that has to be repeated must not be overtaken by the next one.
  const queue = new SerialQueue()

  const timeoutError = () =>
    new WaypostError('timeout', 'move: the host did not answer in time', {
      hint: 'The move may still count. The host may be frozen, or not have called `joinGame()`.',
    })

  return async (name: string, argument?: unknown, options: CallOptions = {}) => {
    checkOptions('move', options, ['timeoutMs', 'signal'])
    if (!Object.hasOwn(moves, name)) {
      throw new TypeError(`move: '${name}' is not in \`moves\``)
    }

    if (isReadOnly(table) || table.attendance.isWatching) {
      const reason = isReadOnly(table) ? 'is read-only' : 'only watches'
      throw new WaypostError('not-allowed', `move '${name}': this tab ${reason}`, {
        hint: 'Offer moves only to a tab that plays. In a game with seats, check `game.seat`.',
      })
    }

    // The caller may change the argument while the move waits for its turn.
    const copy = structuredClone(argument)

    const { timeoutMs = DEFAULT_TIMEOUT_MS } = options
    const limits = {
      ...options,
      timeoutMs,
      closed: document.signal,
      sendsMessage: true,
      timeoutError,
    }

    return within('move', limits, async (signal) => {
      const done = await queue.run(() => sendMove(table, name, copy, { signal, timeoutMs }))
      await waitUntilShown(table, done, signal)

      return done.result
    })
  }
}
