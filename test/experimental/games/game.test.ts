// Tests the rules for a game's seats and rollbacks, in the cases that game.sim.test.ts lacks.

import { expect, it } from 'vitest'
import {
  assignSeats,
  extendHistory,
  type History,
  isRollback,
  nextWakeMs,
  SEAT_HOLD_MS,
  toSeats,
  toStoredState,
} from '../../../protocol/experimental/games/game.ts'

const tab = (player: string, number = 1) => ({ player, connectionId: `${player} ${number}` })
const at = (nowMs: number) => ({ count: 2, nowMs, hasSeenPlayers: true })
const historyOf = (...terms: number[]) => terms.reduce<History>(extendHistory, [])

it('changes no seat for a host that has seen the tabs arrive in another order', () => {
  const present = [tab('ada'), tab('bob'), tab('ada', 2), tab('cy')]
  const seats = assignSeats([], present, at(0))

  expect(seats.map((seat) => seat?.tabs.at(-1))).toEqual(['ada 2', 'bob 1'])
  expect(assignSeats(seats, present.toReversed(), at(0))).toEqual(seats)
})

it('holds a seat no longer than the limit, whatever is stored', () => {
  const forged = [{ player: 'ada', tabs: [], heldUntilMs: 1e15 }, null]
  const seats = assignSeats(forged, [], at(0))

  expect(nextWakeMs(seats, undefined)).toBe(SEAT_HOLD_MS)
  expect(assignSeats(seats, [], at(SEAT_HOLD_MS))).toEqual([null, null])
})

it('holds the seats of an abandoned game only once one of its players is back', () => {
  const seats = assignSeats([], [tab('ada'), tab('bob')], at(0))
  const playersAfter = (player: string) =>
    assignSeats(seats, [tab(player, 2)], { ...at(0), hasSeenPlayers: false }).map(
      (seat) => seat?.player,
    )

  expect(playersAfter('cy')).toEqual(['cy', undefined])
  expect(playersAfter('bob')).toEqual(['ada', 'bob'])
})

it('reports a rollback only if a write is missing, however many follow it', () => {
  expect(isRollback(historyOf(1, 1), historyOf(1, 2, 2, 2))).toBe(true)
  expect(isRollback(historyOf(1, 2), historyOf(1, 3))).toBe(true)
  expect(isRollback(historyOf(1, 1), historyOf(1, 1, 1, 2, 3))).toBe(false)

  const manyHosts = Array.from({ length: 30 }, (_, index) => index + 1)
  expect(isRollback(historyOf(1), historyOf(...manyHosts))).toBe(false)
})

it.each([null, 7, [7], [{ tabs: 7 }], { history: 7 }, { history: [null] }])(
  'ignores the forged value %j',
  (value) => {
    expect([toStoredState(value), toSeats(value)]).toEqual([undefined, []])
  },
)
