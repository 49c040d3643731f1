// Tests each transition in protocol/core/room/client/README.md, and the behaviour around it.

import { describe, expect, it } from 'vitest'
import { toBase64url } from '../../../../protocol/core/base/encoding.ts'
import { RECONNECT_GRACE_MS } from '../../../../protocol/core/base/timeouts.ts'
import {
  NAVIGATION_WAIT_MS,
  PONG_TIMEOUT_MS,
  RECONNECT_BASE_MS,
  RECONNECT_MAX_MS,
} from '../../../../protocol/core/reconnecting-socket/limits.ts'
import { JOIN_TIMEOUT_MS } from '../../../../protocol/core/reconnecting-socket/reconnecting-socket.ts'
import { WINDOW_MESSAGES } from '../../../../protocol/core/room/client/send-window.ts'
import {
  KEEP_ALIVE_MS,
  READ_REPORT_BYTES,
  REFUSALS_BURST,
} from '../../../../protocol/core/room/server/limits.ts'
import {
  CLOSE_CODE_BASE,
  REFUSAL,
  type RefusalCode,
} from '../../../../protocol/core/wire/frame-registry.ts'
import { START_MS } from '../../reconnecting-socket/fake-edge.ts'
import { joins, member, Scene, SELF, WELCOME } from './fake-room.ts'

const joined = (...others: number[]) =>
  new Scene().starts().welcomes(...others.map((peer) => member(peer)))
const broadcast = (scene: Scene, text: string) =>
  scene.give({ kind: 'broadcast', payload: new TextEncoder().encode(text) })
const HOUR_MS = 3_600_000

describe('a join', () => {
  it('is complete after the welcome and the whole roster', () => {
    const scene = new Scene().starts().says(WELCOME)
    scene.says({ kind: 'roster', last: false, members: [member(1)] })
    expect(scene.told).toEqual([])
    expect(scene.machine.state).toBe('connecting')
    scene.says({ kind: 'roster', last: true, members: [member(2)] })
    expect(scene.told).toEqual(['arrived 1.1', 'arrived 2.1', 'entered'])
  })

  it('reports whether the members received our hello, and passes on the hellos of new members', () => {
    const scene = new Scene().starts()
    scene.says({ ...WELCOME, greeted: true }, { kind: 'roster', last: true, members: [] })
    scene.says(joins(member(1), Uint8Array.of(7)), joins(member(2)))
    expect(scene.told).toEqual(['entered, greeted', 'arrived 1.1 with a hello', 'arrived 2.1'])
    scene.says(joins(member(1), Uint8Array.of(7)))
    expect(scene.told.slice(3)).toEqual(['returned 1'])
  })

  it('is tried again if a socket gets no welcome in time', () => {
    const scene = new Scene().starts().after(JOIN_TIMEOUT_MS - 1)
    expect(scene.closed).toEqual([])
    scene.after(1 + RECONNECT_BASE_MS)
    expect(scene.closed).toEqual([1])
    expect(scene.opened).toEqual([1, 2])
  })

  it.each([500, 4_000, 30_000])(
    'times out after a caller-specified timeout of %i ms',
    (withinMs) => {
      const scene = new Scene({ firstJoinWithinMs: withinMs }).starts()
      scene.after(withinMs - 1)
      expect(scene.told).not.toContain('ended unreachable')
      scene.after(1)
      expect(scene.told.at(-1)).toBe('ended unreachable')
      expect(scene.closed.length).toBe(scene.opened.length)
      expect(scene.machine.wakeAtMs).toBeUndefined()
    },
  )

  it('times out even while the client is waiting between two attempts', () => {
    const scene = new Scene({ firstJoinWithinMs: 1_000, random: () => 0.999 }).starts()
    for (let i = 0; i < 20 && scene.machine.state !== 'ended'; i++) {
      scene.closes().after(100)
    }

    expect(scene.told.at(-1)).toBe('ended unreachable')
    expect(scene.nowMs - START_MS).toBeLessThanOrEqual(1_100)
  })

  it('is retried forever once the first join has succeeded', () => {
    const scene = joined().closes().after(HOUR_MS)
    expect(scene.machine.state).not.toBe('ended')
    expect(scene.opened.length).toBeGreaterThan(200)
  })

  it.each([
    'superseded',
    'room-full',
    'version-mismatch',
    'bad-request',
    'too-large',
    'forbidden',
  ] as const)('is not retried after the refusal %s', (code) => {
    const scene = new Scene().starts().closes(CLOSE_CODE_BASE + REFUSAL[code])
    expect(scene.told).toEqual([`ended ${code}`])
    expect(scene.after(HOUR_MS).opened).toEqual([1])
  })

  it('is retried if an earlier attempt that had timed out reaches the room late and supersedes the current socket', () => {
    const scene = new Scene()
      .starts()
      .after(JOIN_TIMEOUT_MS + RECONNECT_BASE_MS)
      .welcomes()
    scene.closes(CLOSE_CODE_BASE + REFUSAL.superseded).after(2 * RECONNECT_BASE_MS)
    expect(scene.opened).toEqual([1, 2, 3])
  })

  it.each([
    'flooding',
    'vanished',
    'edge-busy',
    'internal',
    'slow-reader',
  ] as const satisfies RefusalCode[])('is retried after the refusal %s', (code) => {
    const scene = joined()
      .closes(CLOSE_CODE_BASE + REFUSAL[code])
      .after(RECONNECT_BASE_MS)
    expect(scene.opened).toEqual([1, 2])
  })

  it('is retried if an attempt whose connection broke arrives late and supersedes it', () => {
    const scene = new Scene().starts().closes().after(RECONNECT_BASE_MS).welcomes()
    scene.closes(CLOSE_CODE_BASE + REFUSAL.superseded).after(2 * RECONNECT_BASE_MS)
    expect(scene.opened).toEqual([1, 2, 3])
  })

  it('is retried if the room has filled up during a reconnect', () => {
    const scene = joined().closes().after(RECONNECT_BASE_MS)
    scene.closes(CLOSE_CODE_BASE + REFUSAL['room-full']).after(2 * RECONNECT_BASE_MS)
    expect(scene.welcomes().told.at(-1)).toBe('entered again')
  })

  it('opens only one socket, even if it is started twice', () => {
    expect(joined().starts().opened).toEqual([1])
  })
})

describe('reconnection', () => {
  it('uses exponential backoff with jitter, and a lower maximum delay during the grace period', () => {
    const scene = new Scene({ random: () => 0.999_999 }).starts().welcomes()
    const waitsMs: number[] = []

    for (let i = 0; i < 14; i++) {
      scene.closes()
      const fromMs = scene.nowMs

      while (scene.machine.state === 'waiting') {
        scene.after(1)
      }

      waitsMs.push(scene.nowMs - fromMs)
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
    const scene = joined()
    for (let i = 0; i < 300; i++) {
      if (scene.machine.state === 'connecting') {
        scene.welcomes().closes()
      }

      scene.after(1_000)
    }

    expect(scene.opened.length).toBeLessThan(70)
  })

  it('resets its backoff after a long-lived connection', () => {
    const scene = joined()
    for (let i = 0; i < 20; i++) {
      scene.closes().after(20_000)
    }

    while (scene.machine.state !== 'connecting') {
      scene.after(1)
    }

    scene.welcomes().after(20_000).closes().after(RECONNECT_BASE_MS)
    expect(scene.machine.state).toBe('connecting')
  })

  it('does not rejoin from a page that is navigating away, unless the page outlives the navigation', () => {
    const scene = joined()
      .closes(1000)
      .after(NAVIGATION_WAIT_MS - 1)
    expect(scene.opened).toEqual([1])
    expect(scene.after(1 + RECONNECT_BASE_MS).opened).toEqual([1, 2])
  })

  it('skips the backoff delay when the network changes', () => {
    const scene = joined().closes()
    scene.give({ kind: 'networkChanged' })
    expect(scene.opened).toEqual([1, 2])
  })

  it('ignores the events of old sockets', () => {
    const scene = joined(1).closes().after(RECONNECT_BASE_MS)
    scene.give({ kind: 'socketClosed', socket: 1, code: 1006 })
    scene.give({ kind: 'socketMessage', socket: 1, bytes: Uint8Array.of(0x14, 0, 1, 0, 1, 1) })
    expect(scene.machine.state).toBe('connecting')
    expect(scene.told).toEqual(['arrived 1.1', 'entered', 'interrupted'])
  })
})

it('a ban stops the room client immediately, without waiting for the socket to close', () => {
  const scene = joined(1).says({
    kind: 'refusal',
    code: 'blacklisted',
    refusedType: 0,
    retryAfterMs: 0,
  })

  expect([scene.machine.state, scene.closed]).toEqual(['ended', [1]])
})

describe('a ping', () => {
  it('is sent regularly, and the socket stays open while pings are answered', () => {
    const scene = joined().after(HOUR_MS)
    expect(scene.opened).toEqual([1])
    expect(scene.texts.length).toBeGreaterThanOrEqual(HOUR_MS / KEEP_ALIVE_MS - 1)
  })

  it('is replaced by a sweep frame when other members are present, so detecting absent members needs no extra messages', () => {
    const scene = joined(1).after(HOUR_MS)
    expect([scene.opened, scene.texts]).toEqual([[1], []])
    expect(scene.sent('sweep')).toHaveLength(HOUR_MS / KEEP_ALIVE_MS)
  })

  it('accompanies an outgoing message, unless the client is immediately reacting to a frame from the room', () => {
    const scene = joined(1)
      .after(KEEP_ALIVE_MS / 2)
      .says(joins(member(2)))
    broadcast(scene, 'reply')
    expect(scene.give({ kind: 'endOfTurn' }).after(2_000).sent('sweep')).toHaveLength(1)
    broadcast(scene, 'news')
    expect(scene.give({ kind: 'endOfTurn' }).after(1_000).sent('sweep')).toHaveLength(2)
  })

  it('is sent early, together with other outgoing frames, if it is due soon', () => {
    const scene = joined(1).after(KEEP_ALIVE_MS / 4)
    broadcast(scene, 'news')
    scene.give({ kind: 'endOfTurn' })
    expect(scene.frames.map(({ kind }) => kind)).toEqual(['sweep', 'broadcast'])
    expect(scene.after(KEEP_ALIVE_MS - 1).sent('sweep')).toHaveLength(1)
  })

  it('closes the socket if it is not answered', () => {
    const scene = joined().after(KEEP_ALIVE_MS / 2 + PONG_TIMEOUT_MS, 'dead')
    expect(scene.closed).toEqual([1])
    expect(scene.machine.state).toBe('waiting')
  })

  it.each([
    ['keeps the socket if the pong was waiting behind the timer', true, []],
    ['closes a dead socket at the next timer, even if that is late too', false, [1]],
  ])('that times out while the page is blocked %s', (_, isAnswered, closed) => {
    const scene = joined().after(KEEP_ALIVE_MS / 2, 'dead')
    scene.nowMs += PONG_TIMEOUT_MS + 1_000
    scene.give({ kind: 'wake' })

    if (isAnswered) {
      scene.give({ kind: 'socketText', socket: 1, text: 'pong' })
    }

    scene.nowMs += 60_000
    expect(scene.give({ kind: 'wake' }).closed).toEqual(closed)
  })

  it('counts as answered by any message from the room', () => {
    const scene = joined().after(KEEP_ALIVE_MS / 2 + PONG_TIMEOUT_MS - 1, 'dead')
    scene.says(joins(member(1))).after(1_000, 'dead')
    expect(scene.closed).toEqual([])
  })

  it('is sent immediately when the network changes', () => {
    const scene = joined()
    scene.give({ kind: 'networkChanged' }).after(PONG_TIMEOUT_MS, 'dead')
    expect(scene.closed).toEqual([1])
  })

  it('is the first thing sent after hours of sleep', () => {
    const scene = joined(1).after(2_000)
    scene.nowMs += 8 * HOUR_MS
    scene.after(PONG_TIMEOUT_MS + 1, 'dead')
    expect(scene.machine.state).toBe('waiting')
    expect(scene.told).toEqual(['arrived 1.1', 'entered', 'interrupted'])
  })
})

describe('the send window', () => {
  const pong = (scene: Scene, socket = scene.socket) =>
    scene.give({ kind: 'socketText', socket, text: 'pong' })

  /**
   * Sends 50 messages a second. None of them reaches the room, but frames from the room keep the
   * socket alive.
   */
  function sendIntoBacklog(scene: Scene, messages: number): Scene {
    for (let sent = 0; sent < messages; sent++) {
      scene
        .give({ kind: 'append', token: sent, payload: new Uint8Array(6) })
        .says({ kind: 'swept', nowMs: 1 })
        .after(20, 'dead')
    }

    return scene
  }

  it('keeps a backlog smaller than what the room would treat as flooding, and sends the rest after a pong', () => {
    const scene = sendIntoBacklog(joined(1), 1_000)
    expect(scene.sent('append').length).toBeLessThan(REFUSALS_BURST)
    expect(pong(scene).after(1_000).sent('append')).toHaveLength(1_000)
    expect(scene.opened).toHaveLength(1)
  })

  it('delays nothing on a healthy connection, and costs one ping per hundred messages', () => {
    const scene = joined(1)
    for (let round = 1; round <= 10; round++) {
      expect(sendIntoBacklog(scene, 100).sent('append')).toHaveLength(100 * round)
      expect(pong(scene).texts).toHaveLength(round)
    }
  })

  it.each(['leave', 'pageHidden'] as const)('does not hold back the last frames on %s', (kind) => {
    expect(sendIntoBacklog(joined(1), 500).give({ kind }).sent('append')).toHaveLength(500)
  })

  it('makes the client send sweeps instead of further pings while a ping is unanswered', () => {
    const scene = sendIntoBacklog(joined(), 2_000)
    expect(scene.texts).toHaveLength(1)
    expect(scene.sent('sweep').length).toBeGreaterThanOrEqual(3)
  })

  it('starts empty on a new socket, and ignores old pongs and other text messages', () => {
    const scene = sendIntoBacklog(joined(1), 300)
      .closes()
      .after(RECONNECT_BASE_MS)
      .welcomes(member(1))
    pong(sendIntoBacklog(scene, 300), 1).give({ kind: 'socketText', socket: 2, text: 'renew' })
    expect(scene.sent('append')).toHaveLength(2 * WINDOW_MESSAGES)
  })
})

describe('the roster', () => {
  it('is updated when the room announces joins and leaves', () => {
    const scene = joined()
    scene.says(joins(member(1)), {
      kind: 'left',
      position: 2,
      address: 0x0001_0001,
      reason: 'closed',
    })

    expect(scene.told).toEqual(['entered', 'arrived 1.1', 'departed 1.1'])
  })

  it('is preserved across a reconnect, even if the members have new addresses', () => {
    const scene = joined(1).closes().after(RECONNECT_BASE_MS)
    scene.welcomes(member(1, 1, 0x0007_0101))
    expect(scene.told).toEqual([
      'arrived 1.1',
      'entered',
      'interrupted',
      'returned 1',
      'entered again',
    ])

    expect(scene.machine.canReach(toBase64url(member(1).session))).toBe(true)
  })

  it('removes members that do not return within the grace period after a restart', () => {
    const scene = joined(1, 2).closes().after(RECONNECT_BASE_MS).welcomesAfterRestart(member(2))
    scene.after(RECONNECT_GRACE_MS - 1_000)
    expect(scene.told).not.toContain('departed 1.1')
    scene.after(1_000)
    expect(scene.told.at(-1)).toBe('departed 1.1')
  })

  it('keeps members that return after a restart', () => {
    const scene = joined(1).closes().after(RECONNECT_BASE_MS).welcomesAfterRestart()
    scene.says(joins(member(1))).after(HOUR_MS)
    expect(scene.told).not.toContain('departed 1.1')
  })

  it('does not extend the grace period on another reconnect', () => {
    const scene = joined(1)
    for (let passedMs = 0; passedMs < RECONNECT_GRACE_MS; passedMs += 10_000) {
      scene.closes().after(RECONNECT_BASE_MS).welcomesAfterRestart().after(10_000)
    }

    expect(scene.told).toContain('departed 1.1')
  })

  it('keeps its members for as long as our own socket is lost', () => {
    expect(joined(1).closes().after(HOUR_MS).here.size).toBe(1)
  })

  it('drops stale members even if a socket broke in the middle of a roster', () => {
    const scene = joined(1).closes().after(RECONNECT_BASE_MS)
    scene.says(WELCOME, { kind: 'roster', last: false, members: [member(1), member(2)] }).closes()
    scene.after(1_000).welcomes()
    scene.after(RECONNECT_GRACE_MS)
    expect(scene.here.size).toBe(0)
  })

  it('keeps a reconnecting member until the room announces its leave', () => {
    const { address, session } = member(1)
    const scene = joined(1).says({ kind: 'reconnecting', address, graceMs: RECONNECT_GRACE_MS })
    expect(scene.after(HOUR_MS).here.size).toBe(1)
    expect(scene.machine.canReach(toBase64url(session))).toBe(false)
    expect(scene.says({ kind: 'left', position: 2, address, reason: 'timeout' }).here.size).toBe(0)
  })

  it('asks the room to sweep when a member’s grace period ends', () => {
    const scene = joined(1).says({ kind: 'reconnecting', address: member(1).address, graceMs: 700 })
    expect(scene.after(699).sent('sweep')).toHaveLength(0)
    expect(scene.after(1).sent('sweep')).toHaveLength(1)
  })

  it('lists only connected members in a room that is used just to find peers', () => {
    const scene = new Scene({ dropsLostMembers: true }).starts()
    scene.welcomes(member(1), { ...member(2), connectedAtMs: 0 })
    scene.says({ kind: 'reconnecting', address: member(1).address, graceMs: RECONNECT_GRACE_MS })
    scene.says({ kind: 'returned', member: member(2) })
    expect(scene.told).toEqual(['arrived 1.1', 'entered', 'departed 1.1', 'arrived 2.1'])
  })

  it('has two entries for two tabs of a peer', () => {
    const scene = joined(1)
    scene.says(joins(member(1, 2)))
    expect(scene.told).toEqual(['arrived 1.1', 'entered', 'arrived 1.2'])
  })

  it('does not include this client, even if the room lists it', () => {
    expect(joined(SELF, 1).told).toEqual(['arrived 1.1', 'entered'])
  })

  it('replaces a member when another member joins with the same address', () => {
    const scene = joined(1)
    scene.says(joins(member(2, 1, member(1).address)))
    expect(scene.told.slice(2)).toEqual(['departed 1.1', 'arrived 2.1'])
  })
})

describe('sent frames', () => {
  it('metadata that changed during a join is sent once the join completes', () => {
    const scene = new Scene().starts()
    scene.give({ kind: 'describe', metadata: Uint8Array.of(1) }).welcomes()
    expect(scene.sent('metadata').map(({ metadata }) => [...metadata])).toEqual([[1]])
  })

  it('metadata is included in every later join', () => {
    const scene = joined()
    scene
      .give({ kind: 'describe', metadata: Uint8Array.of(1) })
      .closes()
      .after(RECONNECT_BASE_MS)
    expect([...(scene.joinMetadata ?? [])]).toEqual([1])
    expect(scene.welcomes().sent('metadata')).toEqual([])
  })

  it('metadata changes within one microtask are sent once, with the newest value', () => {
    const scene = joined()
    for (let i = 0; i < 1_000; i++) {
      scene.give({ kind: 'describe', metadata: Uint8Array.of(i & 255) })
    }

    scene.give({ kind: 'endOfTurn' })
    expect(scene.sent('metadata').map(({ metadata }) => [...metadata])).toEqual([[999 & 255]])
    expect(scene.machine.outgoing.waitingBytes).toBe(0)
  })

  it('an append is not starved by broadcasts or metadata, even in a large room', () => {
    const crowd = Array.from({ length: 1_000 }, (_, slot) => ({
      ...member(1, 1, slot << 16),
      session: Uint8Array.of(slot >> 8, slot & 255, ...new Uint8Array(14).fill(1)),
    }))
    const scene = new Scene().starts().says(WELCOME)

    for (let from = 0; from < crowd.length; from += 500) {
      scene.says({ kind: 'roster', last: from > 0, members: crowd.slice(from, from + 500) })
    }

    const moveCursor = (ms: number) => {
      for (let elapsedMs = 0; elapsedMs < ms; elapsedMs += 20) {
        broadcast(scene, 'cursor').give({ kind: 'describe', metadata: Uint8Array.of(elapsedMs) })
        scene.give({ kind: 'endOfTurn' }).after(20)
      }
    }

    moveCursor(3_000)
    scene.give({ kind: 'append', token: 1, payload: new Uint8Array(100) })
    moveCursor(500)
    expect(scene.sent('append')).toHaveLength(1)
  })

  it('a broadcast is queued during a reconnect, and is sent afterwards', () => {
    const scene = joined().closes()
    broadcast(scene, 'hello')
    scene.after(RECONNECT_BASE_MS).welcomes().after(1)
    expect(scene.sent('broadcast').length).toBe(1)
  })

  it('a queued broadcast is sent before the client leaves', () => {
    const scene = joined(1)
    broadcast(scene, 'goodbye')
    scene.give({ kind: 'leave' })
    expect(scene.sent('broadcast').length).toBe(1)
    expect(scene.told.slice(-2)).toEqual(['departed 1.1', 'ended left'])
  })

  it('a relayed frame is dropped if its recipient is not in the room', () => {
    const scene = joined()
    scene.give({ kind: 'relay', to: 'nobody', payload: new Uint8Array() })
    expect(scene.told.at(-1)).toBe('drop no-such-member')
  })

  it('the `drained` frame counts only the bytes that were read from the current socket', () => {
    const scene = joined(1)
    const payload = new Uint8Array(60_000)
    const from = member(1).address
    const hears = (times: number) => {
      for (let i = 0; i < times; i++) {
        scene.says({ kind: 'broadcast', address: from, payload })
      }

      scene.after(1)
    }

    hears(3)
    scene.closes().after(RECONNECT_BASE_MS).welcomes(member(1))
    hears(2)
    expect(scene.sent('drained')).toEqual([])
    hears(3)
    expect(scene.sent('drained').length).toBe(1)
    expect(scene.sent('drained')[0]?.bytes).toBeGreaterThan(READ_REPORT_BYTES)
  })
})

describe('when the edge announces invalid limits', () => {
  it.each([0, 1, 0xffff_ffff])(
    'the client keeps pinging, without a busy loop, if the announced keep-alive interval is %i ms',
    (keepAliveMs) => {
      const scene = new Scene().starts()
      scene
        .says({ ...WELCOME, keepAliveMs }, { kind: 'roster', last: true, members: [] })
        .after(120_000)
      expect(scene.texts.length).toBeGreaterThan(1)
      expect(scene.texts.length).toBeLessThan(1_300)
    },
  )

  it('the client waits instead of looping if the limits are zero', () => {
    const scene = new Scene().starts()
    scene.says(
      { ...WELCOME, tokensPerSecond: 0, tokensBurst: 0, bytesPerSecond: 0, bytesBurst: 0 },
      { kind: 'roster', last: true, members: [member(1)] },
    )

    for (let i = 0; i < 10; i++) {
      broadcast(scene, 'hello')
    }

    scene.give({ kind: 'endOfTurn' }).after(60_000)
    expect(scene.sent('broadcast').length).toBeGreaterThan(0)
  })

  it('the client waits only a limited time if the edge requests a delay of several weeks', () => {
    const scene = joined(1)
    scene.says({ kind: 'refusal', code: 'rate-limited', refusedType: 0, retryAfterMs: 0xffff_ffff })
    broadcast(scene, 'hello')
    scene.give({ kind: 'endOfTurn' }).after(60_000)
    expect(scene.sent('broadcast').length).toBe(1)
  })
})
