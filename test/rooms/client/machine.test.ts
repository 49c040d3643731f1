// Tests each transition in protocol/rooms/client/README.md, and the behaviour around it.

import { describe, expect, it } from 'vitest'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { RECONNECT_GRACE_MS } from '../../../protocol/core/base/timeouts.ts'
import { NEVER } from '../../../protocol/core/base/units.ts'
import {
  NAVIGATION_WAIT_MS,
  PONG_TIMEOUT_MS,
  RECONNECT_BASE_MS,
  RECONNECT_MAX_MS,
} from '../../../protocol/core/reconnecting-socket/limits.ts'
import { JOIN_TIMEOUT_MS } from '../../../protocol/core/reconnecting-socket/reconnecting-socket.ts'
import {
  CLOSE_CODE_BASE,
  REFUSAL,
  type RefusalCode,
} from '../../../protocol/core/wire/frame-registry.ts'
import { RoomClock } from '../../../protocol/rooms/client/room-clock.ts'
import { WINDOW_MESSAGES } from '../../../protocol/rooms/client/send-queue.ts'
import {
  KEEP_ALIVE_MS,
  READ_REPORT_BYTES,
  REFUSAL_RATE,
} from '../../../protocol/rooms/server/limits.ts'
import { START_MS } from '../../core/reconnecting-socket/fake-edge.ts'
import { becomes, joins, member, Scenario, SELF, WELCOME } from './fake-room.ts'

const joined = (...others: number[]) =>
  new Scenario().starts().welcomes(...others.map((peer) => member(peer)))
const broadcast = (scenario: Scenario, text: string) =>
  scenario.dispatch({ kind: 'broadcast', payload: new TextEncoder().encode(text) })
const HOUR_MS = 3_600_000

/** The client has lost its socket, and the pass for the next one is slow to come. */
function waitingForPass(): Scenario {
  const scenario = joined()
  scenario.passes = 'awaited'
  scenario.closes().after(RECONNECT_BASE_MS)
  scenario.passes = 'given'

  return scenario
}

describe('a join', () => {
  it('is complete after the welcome and the whole roster', () => {
    const scenario = new Scenario().starts().says(WELCOME)
    scenario.says({ kind: 'roster', last: false, members: [member(1)] })
    expect(scenario.events).toEqual([])
    expect(scenario.machine.state).toBe('connecting')
    scenario.says({ kind: 'roster', last: true, members: [member(2)] })
    expect(scenario.events).toEqual(['arrived 1.1', 'arrived 2.1', 'entered'])
  })

  it('reports whether the members received our hello, and passes on the hellos of new members', () => {
    const scenario = new Scenario().starts()
    scenario.says({ ...WELCOME, greeted: true }, { kind: 'roster', last: true, members: [] })
    scenario.says(joins(member(1), Uint8Array.of(7)), joins(member(2)))
    expect(scenario.events).toEqual(['entered, greeted', 'arrived 1.1 with a hello', 'arrived 2.1'])
    scenario.says(joins(member(1), Uint8Array.of(7)))
    expect(scenario.events.slice(3)).toEqual(['reachChanged 1'])
  })

  it('is tried again if a socket gets no welcome in time', () => {
    const scenario = new Scenario().starts().after(JOIN_TIMEOUT_MS - 1)
    expect(scenario.closed).toEqual([])
    scenario.after(1 + RECONNECT_BASE_MS)
    expect(scenario.closed).toEqual([1])
    expect(scenario.opened).toEqual([1, 2])
  })

  it.each([500, 4_000, 30_000])(
    'times out after a caller-specified timeout of %i ms',
    (withinMs) => {
      const scenario = new Scenario({ firstJoinWithinMs: withinMs }).starts()
      scenario.after(withinMs - 1)
      expect(scenario.events).not.toContain('ended unreachable')
      scenario.after(1)
      expect(scenario.events.at(-1)).toBe('ended unreachable')
      expect(scenario.closed.length).toBe(scenario.opened.length)
      expect(scenario.machine.wakeAtMs).toBeUndefined()
    },
  )

  it('times out even while the client is waiting between two attempts', () => {
    const scenario = new Scenario({ firstJoinWithinMs: 1_000, random: () => 0.999 }).starts()
    for (let i = 0; i < 20 && scenario.machine.state !== 'ended'; i++) {
      scenario.closes().after(100)
    }

    expect(scenario.events.at(-1)).toBe('ended unreachable')
    expect(scenario.nowMs - START_MS).toBeLessThanOrEqual(1_100)
  })

  it('is retried forever once the first join has succeeded', () => {
    const scenario = joined().closes().after(HOUR_MS)
    expect(scenario.machine.state).not.toBe('ended')
    expect(scenario.opened.length).toBeGreaterThan(200)
  })

  it.each([
    'superseded',
    'room-full',
    'version-mismatch',
    'bad-request',
    'too-large',
    'forbidden',
  ] as const)('is not retried after the refusal %s', (code) => {
    const scenario = new Scenario().starts().closes(CLOSE_CODE_BASE + REFUSAL[code])
    expect(scenario.events).toEqual([`ended ${code}`])
    expect(scenario.after(HOUR_MS).opened).toEqual([1])
  })

  it('is retried if an earlier attempt that had timed out reaches the room late and supersedes the current socket', () => {
    const scenario = new Scenario()
      .starts()
      .after(JOIN_TIMEOUT_MS + RECONNECT_BASE_MS)
      .welcomes()
    scenario.closes(CLOSE_CODE_BASE + REFUSAL.superseded).after(2 * RECONNECT_BASE_MS)
    expect(scenario.opened).toEqual([1, 2, 3])
  })

  it.each([
    'flooding',
    'vanished',
    'edge-busy',
    'internal',
    'slow-reader',
  ] as const satisfies RefusalCode[])('is retried after the refusal %s', (code) => {
    const scenario = joined()
      .closes(CLOSE_CODE_BASE + REFUSAL[code])
      .after(RECONNECT_BASE_MS)
    expect(scenario.opened).toEqual([1, 2])
  })

  it('is retried if an attempt whose connection broke arrives late and supersedes it', () => {
    const scenario = new Scenario().starts().closes().after(RECONNECT_BASE_MS).welcomes()
    scenario.closes(CLOSE_CODE_BASE + REFUSAL.superseded).after(2 * RECONNECT_BASE_MS)
    expect(scenario.opened).toEqual([1, 2, 3])
  })

  it('is retried if the room has filled up during a reconnect', () => {
    const scenario = joined().closes().after(RECONNECT_BASE_MS)
    scenario.closes(CLOSE_CODE_BASE + REFUSAL['room-full']).after(2 * RECONNECT_BASE_MS)
    expect(scenario.welcomes().events.at(-1)).toBe('entered again')
  })

  it('opens only one socket, even if it is started twice', () => {
    expect(joined().starts().opened).toEqual([1])
  })
})

describe('reconnection', () => {
  it('uses exponential backoff with jitter, and a lower maximum delay during the grace period', () => {
    const scenario = new Scenario({ random: () => 0.999_999 }).starts().welcomes()
    const waitsMs: number[] = []

    for (let i = 0; i < 14; i++) {
      scenario.closes()
      const fromMs = scenario.nowMs

      while (scenario.machine.state === 'waiting') {
        scenario.after(1)
      }

      waitsMs.push(scenario.nowMs - fromMs)
    }

    expect(waitsMs.map((ms) => Math.round(ms / 10) * 10)).toEqual([
      250,
      500,
      1_000,
      2_000,
      ...Array(7).fill(4_000),
      ...Array(3).fill(RECONNECT_MAX_MS),
    ])
  })

  it('backs off if the room keeps accepting sockets and closing them immediately', () => {
    const scenario = joined()
    for (let i = 0; i < 300; i++) {
      if (scenario.machine.state === 'connecting') {
        scenario.welcomes().closes()
      }

      scenario.after(1_000)
    }

    expect(scenario.opened.length).toBeLessThan(70)
  })

  it('resets its backoff after a long-lived connection', () => {
    const scenario = joined()
    for (let i = 0; i < 20; i++) {
      scenario.closes().after(20_000)
    }

    while (scenario.machine.state !== 'connecting') {
      scenario.after(1)
    }

    scenario.welcomes().after(20_000).closes().after(RECONNECT_BASE_MS)
    expect(scenario.machine.state).toBe('connecting')
  })

  it('does not rejoin from a page that is navigating away, unless the page outlives the navigation', () => {
    const scenario = joined()
      .closes(1000)
      .after(NAVIGATION_WAIT_MS - 1)
    expect(scenario.opened).toEqual([1])
    expect(scenario.after(1 + RECONNECT_BASE_MS).opened).toEqual([1, 2])
  })

  // A page keeps running for a moment after `pagehide`. If it joined again in that time, it would
  // be frozen before it could leave, and the others would list it for a whole grace period.
  it.each([
    ['in the room', () => joined(), [1]],
    ['connecting', () => new Scenario().starts(), [1]],
    ['waiting to reconnect', () => joined().closes(), []],
    ['waiting for a pass', waitingForPass, []],
  ])('has no socket between `pagehide` and `pageshow` if it was %s', (_state, prepare, closed) => {
    const scenario = prepare().dispatch({ kind: 'pageHidden' })
    scenario.dispatch({ kind: 'pass', pass: 'a late pass', renewAtMs: NEVER })
    scenario.after(NAVIGATION_WAIT_MS - 1)
    expect(scenario.opened).toEqual([1])
    expect(scenario.closed).toEqual(closed)

    // The host reports `pageshow` as a change of network.
    scenario.dispatch({ kind: 'networkChanged' })
    expect(scenario.opened).toEqual([1, 2])
  })

  it('skips the backoff delay when the network changes', () => {
    const scenario = joined().closes()
    scenario.dispatch({ kind: 'networkChanged' })
    expect(scenario.opened).toEqual([1, 2])
  })

  it('ignores the events of old sockets', () => {
    const scenario = joined(1).closes().after(RECONNECT_BASE_MS)
    scenario.dispatch({ kind: 'socketClosed', socket: 1, code: 1006 })
    scenario.dispatch({
      kind: 'socketMessage',
      socket: 1,
      bytes: Uint8Array.of(0x14, 0, 1, 0, 1, 1),
    })
    expect(scenario.machine.state).toBe('connecting')
    expect(scenario.events).toEqual(['arrived 1.1', 'entered', 'interrupted'])
  })
})

it('a ban stops the room client immediately, without waiting for the socket to close', () => {
  const scenario = joined(1).says({
    kind: 'refusal',
    code: 'blacklisted',
    refusedType: 0,
    retryAfterMs: 0,
  })

  expect([scenario.machine.state, scenario.closed]).toEqual(['ended', [1]])
})

describe('a ping', () => {
  it('is sent regularly, and the socket stays open while pings are answered', () => {
    const scenario = joined().after(HOUR_MS)
    expect(scenario.opened).toEqual([1])
    expect(scenario.texts.length).toBeGreaterThanOrEqual(HOUR_MS / KEEP_ALIVE_MS - 1)
  })

  it('is replaced by a sweep until the room says when it needs the next one', () => {
    const scenario = joined(1).after(HOUR_MS)
    expect([scenario.opened, scenario.texts]).toEqual([[1], []])
    expect(scenario.sent('sweep')).toHaveLength(HOUR_MS / KEEP_ALIVE_MS)
  })

  it('accompanies an outgoing message, unless the client is immediately reacting to a frame from the room', () => {
    const scenario = joined(1)
      .after(KEEP_ALIVE_MS / 2)
      .says(joins(member(2)))
    broadcast(scenario, 'reply')
    expect(scenario.dispatch({ kind: 'endOfTurn' }).after(2_000).sent('sweep')).toHaveLength(1)
    broadcast(scenario, 'news')
    expect(scenario.dispatch({ kind: 'endOfTurn' }).after(1_100).sent('sweep')).toHaveLength(2)
  })

  it('is not replaced by a sweep before the time that the room has announced', () => {
    const scenario = joined(1).says({ kind: 'nextSweep', dueInMs: HOUR_MS, silenceInMs: 30_000 })
    expect(scenario.after(29_000).sent('sweep')).toHaveLength(0)
    expect(scenario.after(KEEP_ALIVE_MS).sent('sweep')).toHaveLength(1)
  })

  it('closes the socket if it is not answered', () => {
    const scenario = joined().after(KEEP_ALIVE_MS / 2 + PONG_TIMEOUT_MS, 'dead')
    expect(scenario.closed).toEqual([1])
    expect(scenario.machine.state).toBe('waiting')
  })

  it.each([
    ['keeps the socket if the pong was waiting behind the timer', true, []],
    ['closes a dead socket at the next timer, even if that is late too', false, [1]],
  ])('that times out while the page is blocked %s', (_, isAnswered, closed) => {
    const scenario = joined().after(KEEP_ALIVE_MS / 2, 'dead')
    scenario.nowMs += PONG_TIMEOUT_MS + 1_000
    scenario.dispatch({ kind: 'wake' })

    if (isAnswered) {
      scenario.dispatch({ kind: 'socketText', socket: 1, text: 'pong' })
    }

    scenario.nowMs += 60_000
    expect(scenario.dispatch({ kind: 'wake' }).closed).toEqual(closed)
  })

  it('counts as answered by any message from the room', () => {
    const scenario = joined().after(KEEP_ALIVE_MS / 2 + PONG_TIMEOUT_MS - 1, 'dead')
    scenario.says(joins(member(1))).after(1_000, 'dead')
    expect(scenario.closed).toEqual([])
  })

  it('is sent immediately when the network changes', () => {
    const scenario = joined()
    scenario.dispatch({ kind: 'networkChanged' }).after(PONG_TIMEOUT_MS, 'dead')
    expect(scenario.closed).toEqual([1])
  })

  it('is the first thing sent after hours of sleep', () => {
    const scenario = joined(1).after(2_000)
    scenario.nowMs += 8 * HOUR_MS
    scenario.after(PONG_TIMEOUT_MS + 1, 'dead')
    expect(scenario.machine.state).toBe('waiting')
    expect(scenario.events).toEqual(['arrived 1.1', 'entered', 'interrupted'])
  })
})

describe('the send window', () => {
  const pong = (scenario: Scenario, socket = scenario.socket) =>
    scenario.dispatch({ kind: 'socketText', socket, text: 'pong' })

  /**
   * Sends 50 messages a second. None of them reaches the room, but frames from the room keep the
   * socket alive.
   */
  function sendIntoBacklog(scenario: Scenario, messages: number): Scenario {
    for (let sent = 0; sent < messages; sent++) {
      scenario
        .dispatch({
          kind: 'append',
          mark: { number: sent, seenAtMs: 0 },
          payload: new Uint8Array(6),
        })
        .says({ kind: 'swept', nowMs: 1 })
        .after(20, 'dead')
    }

    return scenario
  }

  it('keeps a backlog smaller than what the room would treat as flooding, and sends the rest after a pong', () => {
    const scenario = sendIntoBacklog(joined(1), 1_000)
    expect(scenario.sent('append').length).toBeLessThan(REFUSAL_RATE.burst)
    expect(pong(scenario).after(1_000).sent('append')).toHaveLength(1_000)
    expect(scenario.opened).toHaveLength(1)
  })

  it('delays nothing on a healthy connection, and costs one ping per hundred messages', () => {
    const scenario = joined(1)
    for (let round = 1; round <= 10; round++) {
      expect(sendIntoBacklog(scenario, 100).sent('append')).toHaveLength(100 * round)
      expect(pong(scenario).texts).toHaveLength(round)
    }
  })

  it.each(['leave', 'pageHidden'] as const)('does not hold back the last frames on %s', (kind) => {
    expect(sendIntoBacklog(joined(1), 500).dispatch({ kind }).sent('append')).toHaveLength(500)
  })

  it('makes the client send sweeps instead of further pings while a ping is unanswered', () => {
    const scenario = sendIntoBacklog(joined(), 2_000)
    expect(scenario.texts).toHaveLength(1)
    expect(scenario.sent('sweep').length).toBeGreaterThanOrEqual(3)
  })

  it('starts empty on a new socket, and ignores old pongs and other text messages', () => {
    const scenario = sendIntoBacklog(joined(1), 300)
      .closes()
      .after(RECONNECT_BASE_MS)
      .welcomes(member(1))
    pong(sendIntoBacklog(scenario, 300), 1).dispatch({
      kind: 'socketText',
      socket: 2,
      text: 'renew',
    })
    expect(scenario.sent('append')).toHaveLength(2 * WINDOW_MESSAGES)
  })
})

describe('the roster', () => {
  it('is updated when the room announces joins and leaves', () => {
    const scenario = joined()
    scenario.says(joins(member(1)), becomes(member(1), 'closed'))

    expect(scenario.events).toEqual(['entered', 'arrived 1.1', 'departed 1.1'])
  })

  it('is preserved across a reconnect, even if the members have new addresses', () => {
    const scenario = joined(1).closes().after(RECONNECT_BASE_MS)
    scenario.welcomes(member(1, 1, 0x0007_0101))
    expect(scenario.events).toEqual([
      'arrived 1.1',
      'entered',
      'interrupted',
      'reachChanged 1',
      'entered again',
    ])

    expect(scenario.machine.canReach(toBase64url(member(1).session))).toBe(true)
  })

  it('removes members that do not return within the grace period after a restart', () => {
    const scenario = joined(1, 2).closes().after(RECONNECT_BASE_MS).welcomesAfterRestart(member(2))
    scenario.after(RECONNECT_GRACE_MS - 1_000)
    expect(scenario.events).not.toContain('departed 1.1')
    scenario.after(1_000)
    expect(scenario.events.at(-1)).toBe('departed 1.1')
  })

  it('keeps members that return after a restart', () => {
    const scenario = joined(1).closes().after(RECONNECT_BASE_MS).welcomesAfterRestart()
    scenario.says(joins(member(1))).after(HOUR_MS)
    expect(scenario.events).not.toContain('departed 1.1')
  })

  it('does not extend the grace period on another reconnect', () => {
    const scenario = joined(1)
    for (let passedMs = 0; passedMs < RECONNECT_GRACE_MS; passedMs += 10_000) {
      scenario.closes().after(RECONNECT_BASE_MS).welcomesAfterRestart().after(10_000)
    }

    expect(scenario.events).toContain('departed 1.1')
  })

  it('keeps its members for as long as our own socket is lost', () => {
    expect(joined(1).closes().after(HOUR_MS).here.size).toBe(1)
  })

  it('drops stale members even if a socket broke in the middle of a roster', () => {
    const scenario = joined(1).closes().after(RECONNECT_BASE_MS)
    scenario
      .says(WELCOME, { kind: 'roster', last: false, members: [member(1), member(2)] })
      .closes()
    scenario.after(1_000).welcomes()
    scenario.after(RECONNECT_GRACE_MS)
    expect(scenario.here.size).toBe(0)
  })

  it('keeps a reconnecting member until the room announces its leave', () => {
    const { session } = member(1)
    const scenario = joined(1).says(becomes(member(1), 'reconnecting'))
    expect(scenario.after(HOUR_MS).here.size).toBe(1)
    expect(scenario.machine.canReach(toBase64url(session))).toBe(false)
    expect(scenario.says(becomes(member(1), 'timeout')).here.size).toBe(0)
  })

  it('sweeps at the time that the room has asked for', () => {
    const scenario = joined(1).says({ kind: 'pingWanted', withinMs: 700 })
    expect(scenario.after(699).sent('sweep')).toHaveLength(0)
    expect(scenario.after(1).sent('sweep')).toHaveLength(1)
  })

  it('answers a probe without waiting for a timer, which may be throttled', () => {
    const scenario = joined(1).says({ kind: 'pingWanted', withinMs: 0 })
    expect(scenario.sent('sweep')).toHaveLength(1)
  })

  it('lists only connected members in a room that is used just to find peers', () => {
    const scenario = new Scenario({ dropsLostMembers: true }).starts()
    scenario.welcomes(member(1), { ...member(2), state: 'reconnecting' })
    scenario.says(becomes(member(1), 'reconnecting'))
    scenario.says(joins(member(2)))
    expect(scenario.events).toEqual(['arrived 1.1', 'entered', 'departed 1.1', 'arrived 2.1'])
  })

  it('has two entries for two tabs of a peer', () => {
    const scenario = joined(1)
    scenario.says(joins(member(1, 2)))
    expect(scenario.events).toEqual(['arrived 1.1', 'entered', 'arrived 1.2'])
  })

  it('does not include this client, even if the room lists it', () => {
    expect(joined(SELF, 1).events).toEqual(['arrived 1.1', 'entered'])
  })

  it('replaces a member when another member joins with the same address', () => {
    const scenario = joined(1)
    scenario.says(joins(member(2, 1, member(1).address)))
    expect(scenario.events.slice(2)).toEqual(['departed 1.1', 'arrived 2.1'])
  })
})

describe('a client that reconnects', () => {
  const reconnecting = () => joined(1).closes().after(RECONNECT_BASE_MS)
  const logged = (peer: number, atMs: number) =>
    ({ kind: 'logged', atMs, address: member(peer).address, payload: Uint8Array.of(1) }) as const

  it('learns in order what has happened meanwhile, including a visit', () => {
    const visitor = { ...member(2), state: 'closed', sinceMs: 1_002, changedAtMs: 1_004 } as const
    const scenario = reconnecting().says(WELCOME, logged(1, 1_001), logged(2, 1_003))
    scenario.says({ kind: 'roster', last: true, members: [visitor, member(1)] })

    expect(scenario.events.slice(4)).toEqual([
      'heard logged 1',
      'arrived 2.1',
      'heard logged 2',
      'departed 2.1',
      'entered again',
    ])
  })

  it('applies nothing from a socket that breaks before the roster is complete', () => {
    const scenario = reconnecting().says(WELCOME, logged(1, 1_001))
    scenario.closes().after(2 * RECONNECT_BASE_MS)

    expect(scenario.events).not.toContain('heard logged 1')
    expect(scenario.membership).toMatchObject({ positionMs: WELCOME.joinedAtMs, wantsReplay: true })
  })

  it('gives up on a replay that it has twice failed to download', () => {
    const scenario = reconnecting()
    for (let attempt = 0; attempt < 2; attempt++) {
      scenario
        .says(WELCOME)
        .closes()
        .after(4 * RECONNECT_BASE_MS)
    }

    expect(scenario.membership?.wantsReplay).toBe(false)
  })

  it('names the members that it awaits after a restart, and drops one that is banned', () => {
    const { peer, session } = member(1)
    const scenario = reconnecting().welcomesAfterRestart()
    expect(scenario.sent('awaiting')).toMatchObject([{ members: [{ peer, session }] }])

    scenario.says(becomes(member(1, 1, 0), 'revoked'))
    expect(scenario.events.at(-1)).toBe('departed 1.1')
  })

  it('takes a member with other credentials for one that has left and joined', () => {
    const scenario = reconnecting().welcomes({ ...member(1), credentials: Uint8Array.of(9) })
    expect(scenario.events.slice(3)).toEqual(['departed 1.1', 'arrived 1.1', 'entered again'])
  })
})

describe('the user of an access frame', () => {
  const stated = (user: string) =>
    joined().says({ kind: 'access', session: member(1).session, denied: 1, user })

  it('gives only the user id and the claims', () => {
    const user = JSON.stringify({ userId: 'ada', claims: { level: 3 }, isImpostor: true })

    expect([...stated(user).machine.roster.access.values()]).toEqual([
      { denied: 1, user, userId: 'ada', claims: { level: 3 } },
    ])
  })

  it.each(['{', 'null', '{"userId":["ada"]}'])('is malformed if it is %s', (user) => {
    expect(stated(user).events.at(-1)).toBe('drop malformed')
  })
})

describe('sent frames', () => {
  it('metadata that changed during a join is sent once the join completes', () => {
    const scenario = new Scenario().starts()
    scenario.dispatch({ kind: 'setMetadata', metadata: Uint8Array.of(1) }).welcomes()
    expect(scenario.sent('metadata').map(({ metadata }) => [...metadata])).toEqual([[1]])
  })

  it('metadata is included in every later join', () => {
    const scenario = joined()
    scenario
      .dispatch({ kind: 'setMetadata', metadata: Uint8Array.of(1) })
      .closes()
      .after(RECONNECT_BASE_MS)
    expect([...(scenario.joinMetadata ?? [])]).toEqual([1])
    expect(scenario.welcomes().sent('metadata')).toEqual([])
  })

  it('metadata changes within one microtask are sent once, with the newest value', () => {
    const scenario = joined()
    for (let i = 0; i < 1_000; i++) {
      scenario.dispatch({ kind: 'setMetadata', metadata: Uint8Array.of(i & 255) })
    }

    scenario.dispatch({ kind: 'endOfTurn' })
    expect(scenario.sent('metadata').map(({ metadata }) => [...metadata])).toEqual([[999 & 255]])
    expect(scenario.machine.outgoing.waitingBytes).toBe(0)
  })

  it('an append is not starved by broadcasts or metadata, even in a large room', () => {
    const crowd = Array.from({ length: 1_000 }, (_, slot) => ({
      ...member(1, 1, slot << 16),
      session: Uint8Array.of(slot >> 8, slot & 255, ...new Uint8Array(14).fill(1)),
    }))
    const scenario = new Scenario().starts().says(WELCOME)

    for (let from = 0; from < crowd.length; from += 500) {
      scenario.says({ kind: 'roster', last: from > 0, members: crowd.slice(from, from + 500) })
    }

    const moveCursor = (ms: number) => {
      for (let elapsedMs = 0; elapsedMs < ms; elapsedMs += 20) {
        broadcast(scenario, 'cursor').dispatch({
          kind: 'setMetadata',
          metadata: Uint8Array.of(elapsedMs),
        })
        scenario.dispatch({ kind: 'endOfTurn' }).after(20)
      }
    }

    moveCursor(3_000)
    scenario.dispatch({
      kind: 'append',
      mark: { number: 1, seenAtMs: 0 },
      payload: new Uint8Array(100),
    })
    moveCursor(500)
    expect(scenario.sent('append')).toHaveLength(1)
  })

  it('a broadcast is queued during a reconnect, and is sent afterwards', () => {
    const scenario = joined().closes()
    broadcast(scenario, 'hello')
    scenario.after(RECONNECT_BASE_MS).welcomes().after(1)
    expect(scenario.sent('broadcast').length).toBe(1)
  })

  it('a queued broadcast is sent before the client leaves', () => {
    const scenario = joined(1)
    broadcast(scenario, 'goodbye')
    scenario.dispatch({ kind: 'leave' })
    expect(scenario.sent('broadcast').length).toBe(1)
    expect(scenario.events.slice(-2)).toEqual(['departed 1.1', 'ended left'])
  })

  it('a relayed frame is dropped if its recipient is not in the room', () => {
    const scenario = joined()
    scenario.dispatch({ kind: 'relay', to: 'nobody', payload: new Uint8Array() })
    expect(scenario.events.at(-1)).toBe('drop no-such-member')
  })

  it('the `drained` frame counts only the bytes that were read from the current socket', () => {
    const scenario = joined(1)
    const payload = new Uint8Array(60_000)
    const from = member(1).address
    const hears = (times: number) => {
      for (let i = 0; i < times; i++) {
        scenario.says({ kind: 'broadcast', address: from, payload })
      }

      scenario.after(1)
    }

    hears(3)
    scenario.closes().after(RECONNECT_BASE_MS).welcomes(member(1))
    hears(2)
    expect(scenario.sent('drained')).toEqual([])
    hears(3)
    expect(scenario.sent('drained').length).toBe(1)
    expect(scenario.sent('drained')[0]?.bytes).toBeGreaterThan(READ_REPORT_BYTES)
  })
})

describe('when the edge announces invalid limits', () => {
  it.each([0, 1, 0xffff_ffff])(
    'the client keeps pinging, without a busy loop, if the announced keep-alive interval is %i ms',
    (keepAliveMs) => {
      const scenario = new Scenario().starts()
      scenario
        .says({ ...WELCOME, keepAliveMs }, { kind: 'roster', last: true, members: [] })
        .after(120_000)
      expect(scenario.texts.length).toBeGreaterThan(1)
      expect(scenario.texts.length).toBeLessThan(1_300)
    },
  )

  it('the client waits instead of looping if the limits are zero', () => {
    const scenario = new Scenario().starts()
    scenario.says(
      { ...WELCOME, tokensPerSecond: 0, tokensBurst: 0, bytesPerSecond: 0, bytesBurst: 0 },
      { kind: 'roster', last: true, members: [member(1)] },
    )

    for (let i = 0; i < 10; i++) {
      broadcast(scenario, 'hello')
    }

    scenario.dispatch({ kind: 'endOfTurn' }).after(60_000)
    expect(scenario.sent('broadcast').length).toBeGreaterThan(0)
  })

  it('the client waits only a limited time if the edge requests a delay of several weeks', () => {
    const scenario = joined(1)
    scenario.says({
      kind: 'refusal',
      code: 'rate-limited',
      refusedType: 0,
      retryAfterMs: 0xffff_ffff,
    })
    broadcast(scenario, 'hello')
    scenario.dispatch({ kind: 'endOfTurn' }).after(60_000)
    expect(scenario.sent('broadcast').length).toBe(1)
  })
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
    const clock = new RoomClock()
    clock.reset(OFFSET_MS, 400)
    clock.onPinged(1_000)
    clock.onAnswer(1_080, OFFSET_MS + 1_040)
    clock.onPinged(2_000)
    clock.onAnswer(2_900, OFFSET_MS + 2_040)

    expect(clock.read(3_000)).toBe(OFFSET_MS + 3_000)
  })

  it('does not go backwards when another server’s clock is behind', () => {
    const clock = new RoomClock()
    clock.reset(OFFSET_MS, 0)
    const before = clock.read(1_000)
    clock.reset(OFFSET_MS + 500, 1_000)

    expect(clock.read(1_100)).toBe(before)
    expect(clock.read(2_000)).toBe(OFFSET_MS + 1_500)
  })
})
