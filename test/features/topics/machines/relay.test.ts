// Tests the relay machine against hostile and slow subscribers.

import { expect, it } from 'vitest'
import { FairRate } from '../../../../protocol/features/topics/fair-rate.ts'
import type { TopicFrame } from '../../../../protocol/features/topics/frames.ts'
import { RELAYED_AGE_MAX_MS } from '../../../../protocol/features/topics/limits.ts'
import { TOPIC_LIMITS } from '../../../../protocol/features/topics/relay/limits.ts'
import { Relay } from '../../../../protocol/features/topics/relay/machine.ts'
import type { RelayInput } from '../../../../protocol/features/topics/relay/types.ts'
import { START_TIME_MS } from '../../../sim/simulator.ts'
import { type ToyOptions, toyCertificate, toyMessage, toyPeer } from '../toy-messages.ts'

/**
 * Creates a relay whose sockets are identified by numbers. Socket 0 has already sent its
 * certificate.
 */
function relayOf(sockets: number) {
  const unread = new Map<number, number>()
  const machine = new Relay<number>({
    node: '',
    nowMs: START_TIME_MS,
    settings: TOPIC_LIMITS,
    unreadBytes: (socket) => unread.get(socket) ?? 0,
  })

  const got = Array.from({ length: sockets }, (): TopicFrame[] => [])
  const closed = new Map<number, string>()
  const clock = { nowMs: START_TIME_MS }
  const certificate = toyCertificate(0, clock.nowMs)
  const dispatch = (input: RelayInput<number>) => {
    for (const effect of machine.receive(input, clock.nowMs)) {
      if (effect.kind === 'write') {
        for (const socket of effect.sockets) {
          got[socket]?.push(...effect.frames)
        }
      }

      if (effect.kind === 'close') {
        closed.set(effect.socket, effect.code)
      }

      if (effect.kind === 'verifyCertificate') {
        dispatch({ ...effect, kind: 'certificateVerified' })
      }

      if (effect.kind === 'verifyMessage') {
        dispatch({ ...effect, kind: 'messageVerified' })
      }
    }
  }

  const send = (socket: number, frame: TopicFrame, maySend = true) =>
    dispatch({ kind: 'frame', socket, frame, maySend })
  const publish = (afterMs: number, options?: ToyOptions) => {
    clock.nowMs += afterMs
    send(0, { kind: 'message', message: toyMessage(certificate, clock.nowMs, options) })
  }

  for (let socket = 0; socket < sockets; socket++) {
    const who = {
      peer: toyPeer(socket),
      connectionId: `${socket}`,
      address: `${socket}`,
      region: '' as const,
    }

    dispatch({ kind: 'join', socket, subscriber: { ...who, joinedAtMs: 0, paidUntilMs: 0 } })
  }

  send(0, { kind: 'certificate', certificate })
  const of = (socket: number, kind: TopicFrame['kind']) =>
    (got[socket] ?? []).filter((frame) => frame.kind === kind)
  return { machine, clock, certificate, closed, unread, dispatch, send, publish, of }
}

it('forwards a replayed message only once, and refuses a stale one', () => {
  const { clock, certificate, send, of } = relayOf(2)
  const frame = { kind: 'message', message: toyMessage(certificate, clock.nowMs) } as const
  send(0, frame)
  send(1, frame)
  clock.nowMs += RELAYED_AGE_MAX_MS + 2
  send(1, { kind: 'message', message: toyMessage(certificate, START_TIME_MS + 1) })
  expect(of(0, 'message')).toEqual([frame])
  expect(of(1, 'refused')).toMatchObject([{ reason: 'stale' }])
})

it('neither calls other objects nor writes to subscribers when a sweep wakes it from hibernation', () => {
  const machine = new Relay<number>({
    node: 'weur',
    nowMs: START_TIME_MS,
    settings: TOPIC_LIMITS,
    unreadBytes: () => 0,
    attachments: [...relayOf(2).machine.subscribers].map(
      ([socket, subscriber]) => [socket, { subscriber }] as const,
    ),
  })

  const effectsOf = (input: RelayInput<number>) =>
    machine.receive(input, START_TIME_MS).map(({ kind }) => kind)
  const swept = effectsOf({ kind: 'frame', socket: 0, frame: { kind: 'sweep' }, maySend: true })
  expect(swept.filter((kind) => kind === 'call' || kind === 'write')).toEqual([])
  expect(effectsOf({ kind: 'leave', socket: 1 })).toEqual(expect.arrayContaining(['call', 'write']))
})

it('refuses a message from a read-only subscriber', () => {
  const { clock, certificate, send, of } = relayOf(2)
  send(0, { kind: 'message', message: toyMessage(certificate, clock.nowMs) }, false)
  expect([of(0, 'refused'), of(1, 'message')]).toMatchObject([[{ reason: 'not-allowed' }], []])
})

it("lets a read-only subscriber submit another publisher's message", () => {
  const { clock, send, of } = relayOf(3)
  const certificate = toyCertificate(7, clock.nowMs)
  const frame = { kind: 'message', message: toyMessage(certificate, clock.nowMs) } as const
  for (const each of [{ kind: 'certificate', certificate } as const, frame]) {
    send(1, each, false)
  }

  expect(of(2, 'message')).toEqual([frame])
})

it("refuses messages above the topic's rate limit, and closes a socket that floods", () => {
  const { closed, publish, of } = relayOf(2)
  for (let i = 0; i < 2_000; i++) {
    publish(1)
  }

  expect(of(1, 'message').length).toBeLessThan(400)
  expect(of(0, 'refused')[0]).toMatchObject({ reason: 'rate-limited' })
  expect([...closed]).toEqual([[0, 'flooding']])
})

it('batches the messages that arrive while a busy relay object pauses between writes', () => {
  const { machine, clock, dispatch, publish, of } = relayOf(1_000)
  for (let i = 0; i < 5; i++) {
    publish(1)
  }

  expect(of(1, 'message')).toHaveLength(1)
  expect(machine.wakeAtMs).toBe(START_TIME_MS + 1 + 124)
  clock.nowMs += 120
  dispatch({ kind: 'wake' })
  expect(of(1, 'message')).toHaveLength(5)
})

it('skips low-priority and unreliable messages for a slow reader before closing its socket', () => {
  const { closed, unread, publish, of } = relayOf(3)
  publish(1_000, { bodyBytes: 60_000 })
  unread.set(2, 600_000)

  for (const options of [{ priority: 'low' }, { isReliable: false }, {}] as const) {
    publish(1_000, options)
  }

  expect([of(1, 'message').length, of(2, 'message').length, closed.size]).toEqual([4, 2, 0])
  expect([of(1, 'missed').length, of(2, 'missed').length]).toEqual([0, 1])
  unread.set(2, 1_100_000)
  publish(1_000)
  expect([...closed]).toEqual([[2, 'slow-reader']])
})

it('accepts every message from an occasional sender while fifty other senders flood the topic', () => {
  const rate = new FairRate({ perSecond: 100, burst: 200 })
  const passed = { flood: 0, quiet: 0 }

  for (let ms = 0; ms < 30_000; ms++) {
    if (rate.take(`${ms % 50}`, { isReliable: true }, 1, ms).ok) {
      passed.flood++
    }

    if (ms >= 2_000 && ms % 2_000 === 0 && rate.take('quiet', { isReliable: true }, 1, ms).ok) {
      passed.quiet++
    }
  }

  expect(passed.quiet).toBe(14)
  expect(passed.flood).toBeLessThanOrEqual(30 * 100 + 400)
})

it('does not verify a known certificate again', () => {
  const { machine, clock, certificate } = relayOf(2)
  const input = {
    kind: 'frame',
    socket: 1,
    frame: { kind: 'certificate', certificate },
    maySend: true,
  } as const

  expect(machine.receive(input, clock.nowMs)).toEqual([])
})
