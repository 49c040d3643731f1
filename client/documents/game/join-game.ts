// Implements `joinGame()`. The state and the seats are two keys of a `hostMap` in the room's
// document, and a move is a request to the room's host.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import {
  isRollback,
  type StoredState,
  toSeats,
  toStoredState,
} from '../../../protocol/documents/game.ts'
import {
  type CallOptions,
  checkOptions,
  getApplicationRoom,
  Listeners,
  logToConsole,
  within,
} from '../../core/index.ts'
import type { SharedDocument } from '../api.ts'
import { hostMap } from '../host-map.ts'
import { Judge, type Rules } from './judge.ts'
import { sendMove, waitUntilShown } from './send-move.ts'
import { GAME_NAME, type Table, waitForState } from './table.ts'

type OpenDocument = (options: CallOptions) => Promise<SharedDocument>

export async function startGame(room: Table['room'], rules: Rules, openDocument: OpenDocument) {
  const access = getApplicationRoom(room, 'joinGame')
  checkRules(rules)

  const { timeoutMs = DEFAULT_TIMEOUT_MS } = rules
  const timeoutError = () =>
    new WaypostError('timeout', `joinGame did not finish in ${timeoutMs} ms`, {
      hint: 'The edge may be unreachable, or the host may be read-only or not have called `joinGame()`.',
    })
  const limits = { timeoutMs, signal: rules.signal, closed: room.signal, timeoutError }

  return within('joinGame', limits, async (signal) => {
    const document = await openDocument({ signal, timeoutMs })

    try {
      const table: Table = { room, access, document, stored: hostMap(document, GAME_NAME, room) }
      const judge = new Judge(table, rules)
      await Promise.all([document.sync({ signal, timeoutMs }), judge.update()])

      // In a new game, a player has to wait until the host has written the first state.
      const ended = AbortSignal.any([signal, document.signal])
      const first = await waitForState(table, () => true, ended)

      return createGame(table, rules, first)
    } catch (error) {
      // The caller needs to know why joining has failed, and not why closing has.
      await document.close().catch(logToConsole)
      throw error
    }
  })
}

function checkRules(rules: Rules): void {
  checkOptions('joinGame', rules, ['initial', 'moves', 'seats', 'timeoutMs', 'signal'])
  if (
    typeof rules?.initial !== 'function' ||
    typeof rules.moves !== 'object' ||
    rules.moves === null
  ) {
    throw new TypeError('joinGame: pass a function as `initial`, and an object as `moves`')
  }

  const { seats = 1 } = rules
  if (!Number.isInteger(seats) || seats < 1) {
    throw new RangeError('joinGame: seats must be a positive integer')
  }
}

function createGame(table: Table, rules: Rules, first: StoredState) {
  const { room, stored, document } = table
  const untilClosed = { signal: document.signal }

  type Events = { change(): void; rollback(previous: unknown): void }
  const listeners = new Listeners<Events>('game', ['change', 'rollback'])

  // A newer state may have arrived since `first`, before we began to listen.
  let current = toStoredState(stored.get('state')) ?? first

  const onStored = (changes: readonly { key: string; value: unknown }[]) => {
    const previous = current
    current = toStoredState(changes.find(({ key }) => key === 'state')?.value) ?? previous

    if (isRollback(previous.history, current.history)) {
      listeners.emit('rollback', previous.state)
    }

    listeners.emit('change')
  }

  stored.on('change', onStored, untilClosed)

  // We may learn of a player's seat and of the player in either order.
  if (rules.seats !== undefined) {
    room.on('join', () => listeners.emit('change'), untilClosed)
    room.on('leave', () => listeners.emit('change'), untilClosed)
  }

  const on: typeof listeners.add = (event, listener, options) =>
    listeners.add(event, listener, options)

  return {
    get state() {
      return current.state
    },
    get seats() {
      const seats = toSeats(stored.get('seats'))
      return Array.from({ length: rules.seats ?? 0 }, (_, index) =>
        room.everyone.find(({ connectionId }) => connectionId === seats[index]?.tabs.at(-1)),
      )
    },
    move: createMove(table, rules),
    on,
  }
}

function createMove(table: Table, { moves }: Rules) {
  const { room, document } = table

  // A move that has to be repeated must not be overtaken by the next one.
  const queue = new SerialQueue()

  const timeoutError = () =>
    new WaypostError('timeout', 'move: the host did not answer in time', {
      hint: 'The move may still count. The host may be frozen, read-only, or not have called `joinGame()`.',
    })

  return async (name: string, argument?: unknown, options: CallOptions = {}) => {
    checkOptions('move', options, ['timeoutMs', 'signal'])
    if (!Object.hasOwn(moves, name)) {
      throw new TypeError(`move: '${name}' is not in \`moves\``)
    }

    // The caller may change the argument while the move waits for its turn.
    const request = [name, structuredClone(argument)] as const

    const { timeoutMs = DEFAULT_TIMEOUT_MS } = options
    const limits = { ...options, timeoutMs, closed: document.signal, timeoutError }

    return within('move', limits, async (signal) => {
      const done = await queue.run(() => sendMove(room, request, { signal, timeoutMs }))
      await waitUntilShown(table, done, signal)

      return done.result
    })
  }
}
