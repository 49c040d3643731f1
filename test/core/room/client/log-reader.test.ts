// How a client follows the room's log across lost sockets, and what it reads from the room's clock.

import { describe, expect, it } from 'vitest'
import { RECONNECT_BASE_MS } from '../../../../protocol/core/reconnecting-socket/limits.ts'
import { EdgeClock } from '../../../../protocol/core/room/client/edge-clock.ts'
import { LogReader } from '../../../../protocol/core/room/client/log-reader.ts'
import { Roster } from '../../../../protocol/core/room/client/roster.ts'
import type { Frame } from '../../../../protocol/core/wire/frames.ts'
import { joins, member, Scenario, SELF, WELCOME } from './fake-room.ts'

const payload = Uint8Array.of(1)
const joinedAt = (peer: number, joinPosition: number) => ({ ...member(peer), joinPosition })
const frameOf = (peer: number, position: number): Frame => {
  return { kind: 'logged', position, address: member(peer).address, payload }
}
const leaveOf = (address: number, position: number): Frame => {
  return { kind: 'left', position, address, reason: 'closed' }
}

/** Returns a client that has read the log up to position 1, and is opening its second socket. */
function reconnecting(): Scenario {
  const scenario = new Scenario().starts().welcomes(member(1)).closes().after(RECONNECT_BASE_MS)
  scenario.read.length = 0
  return scenario
}

it('reports an access frame whose user is not JSON', () => {
  const { session } = member(1)
  const reader = new LogReader(new Uint8Array(16), false)

  expect(reader.read({ kind: 'access', session, denied: 1, user: '{' })).toEqual([
    { kind: 'drop', reason: 'malformed' },
  ])
})

it('takes only the user id and the claims from the user of an access frame', () => {
  const { session } = member(1)
  const roster = new Roster()
  const user = JSON.stringify({ userId: 'ada', claims: { level: 3 }, isImpostor: true })
  roster.setAccess({ kind: 'access', session, denied: 1, user })

  expect([...roster.access.values()]).toEqual([
    { denied: 1, user, userId: 'ada', claims: { level: 3 } },
  ])
})

it.each(['null', '{"userId":["ada"]}'])('reports an access frame whose user is %s', (user) => {
  const { session } = member(1)

  expect(new Roster().setAccess({ kind: 'access', session, denied: 1, user })).toEqual([
    { kind: 'drop', reason: 'malformed' },
  ])
})

describe('a client that reconnects', () => {
  it('asks for the entries after its position', () => {
    expect(reconnecting().membership).toMatchObject({ logId: 1, position: 1 })
  })

  it('reads them in order, including a visitor’s', () => {
    const scenario = reconnecting().says(
      { ...WELCOME, position: 6 },
      frameOf(1, 2),
      joins(joinedAt(2, 3)),
      frameOf(2, 4),
      leaveOf(member(2).address, 5),
      { kind: 'appended', position: 6, token: 7 },
      { kind: 'roster', last: true, members: [member(1)] },
    )

    expect(scenario.read).toEqual([
      'same log',
      'frame 2',
      'join 3',
      'frame 4',
      'leave 5',
      'appended 6',
    ])

    expect(scenario.events.slice(3)).toEqual([
      'arrived 2.1',
      'departed 2.1',
      'returned 1',
      'entered again',
    ])
  })

  it('reports a gap, reads what is left, and takes the members from the roster', () => {
    const scenario = reconnecting().says({ ...WELCOME, position: 4 }, frameOf(2, 4), {
      kind: 'roster',
      last: true,
      members: [joinedAt(2, 3)],
    })

    expect(scenario.read).toEqual(['same log with a gap', 'frame 4'])
    expect(scenario.events.slice(3)).toEqual(['arrived 2.1', 'departed 1.1', 'entered again'])
  })

  it('reports a gap if its own grace period had ended', () => {
    const scenario = reconnecting().says(
      { ...WELCOME, position: 3, joinPosition: 3 },
      joins(joinedAt(SELF, 3)),
      { kind: 'roster', last: true, members: [member(1)] },
    )

    expect(scenario.read).toEqual(['same log with a gap', 'ownJoin 3'])
  })

  it('reads a new log from its start, without a leave or join for members that are back', () => {
    const scenario = reconnecting().says(
      { ...WELCOME, logId: 2, position: 3, joinPosition: 3 },
      joins(joinedAt(1, 1)),
      frameOf(1, 2),
      joins(joinedAt(SELF, 3)),
      { kind: 'roster', last: true, members: [joinedAt(1, 1)] },
    )

    expect(scenario.read).toEqual(['new log', 'join 1', 'frame 2', 'ownJoin 3'])
    expect(scenario.events.slice(3)).toEqual(['returned 1', 'entered again'])
  })

  it('reports the members that are not back after a restart, so that nobody asks them for a key', () => {
    expect(reconnecting().welcomesAfterRestart(member(2)).unreachable).toEqual([1])
  })

  it('names the members that it awaits after a restart, and drops one that is banned', () => {
    const { peer, session } = member(1)
    const scenario = reconnecting().welcomesAfterRestart()
    expect(scenario.sent('awaiting')).toMatchObject([{ members: [{ peer, session }] }])

    scenario.says({ kind: 'revoked', position: 2, peer, session })
    expect([scenario.read.at(-1), scenario.events.at(-1)]).toEqual(['revocation 2', 'departed 1.1'])
  })

  it('applies nothing from a socket that breaks before the roster is complete', () => {
    const scenario = reconnecting().says({ ...WELCOME, position: 2 }, frameOf(1, 2))
    scenario.closes().after(2 * RECONNECT_BASE_MS)

    expect(scenario.read).toEqual([])
    expect(scenario.membership).toMatchObject({ logId: 1, position: 1 })
  })

  it('gives up on a replay that it has twice failed to download', () => {
    const scenario = reconnecting()
    for (let attempt = 0; attempt < 2; attempt++) {
      scenario
        .says(WELCOME)
        .closes()
        .after(4 * RECONNECT_BASE_MS)
    }

    expect(scenario.membership?.logId).toBe(0)
  })
})

it('a first join reports a gap if an earlier welcome was lost and entries have followed', () => {
  const scenario = new Scenario().starts()
  scenario.says(
    { ...WELCOME, resumed: true, position: 2 },
    { kind: 'roster', last: true, members: [] },
  )
  expect(scenario.read).toEqual(['first log with a gap'])
})

it('a member that comes back with other credentials has left and joined', () => {
  const scenario = reconnecting().welcomes({ ...member(1), credentials: Uint8Array.of(9) })
  expect(scenario.events.slice(3)).toEqual(['departed 1.1', 'arrived 1.1', 'entered again'])
})

it('a member counts as an active sender for two seconds after it changes its metadata', () => {
  const scenario = new Scenario().starts().welcomes(member(1), member(2))
  const describes = (peer: number, value: number) =>
    scenario.says({
      kind: 'metadata',
      address: member(peer).address,
      metadata: Uint8Array.of(value),
    })
  describes(1, 1)
  describes(2, 1)
  describes(2, 2)

  expect(scenario.machine.activeSenders(scenario.nowMs)).toBe(1)
  expect(scenario.machine.activeSenders(scenario.nowMs + 2_000)).toBe(0)
})

describe('the edge’s clock', () => {
  const OFFSET_MS = 1_700_000_000_000

  it('is exact on a symmetric connection, even if some answers are delayed', () => {
    const clock = new EdgeClock()
    clock.reset(OFFSET_MS, 400)
    clock.onPinged(1_000)
    clock.onAnswer(1_080, OFFSET_MS + 1_040)
    clock.onPinged(2_000)
    clock.onAnswer(2_900, OFFSET_MS + 2_040)

    expect(clock.read(3_000)).toBe(OFFSET_MS + 3_000)
  })

  it('does not go backwards when another server’s clock is behind', () => {
    const clock = new EdgeClock()
    clock.reset(OFFSET_MS, 0)
    const before = clock.read(1_000)
    clock.reset(OFFSET_MS + 500, 1_000)

    expect(clock.read(1_100)).toBe(before)
    expect(clock.read(2_000)).toBe(OFFSET_MS + 1_500)
  })
})
