// The gossip machine against hostile neighbours, lost messages and wrong clocks.

import { expect, it } from 'vitest'
import { idFrames, type TopicFrame } from '../../protocol/topics/frames.ts'
import { REPAIR_MS } from '../../protocol/topics/gossip/continuity.ts'
import { AGE_MAX_MS, GOSSIP_DEFAULTS } from '../../protocol/topics/gossip/limits.ts'
import { Gossip, MESH_RATE } from '../../protocol/topics/gossip/machine.ts'
import {
  type GossipEffect,
  type GossipInput,
  RELAY,
  type Verdict,
} from '../../protocol/topics/gossip/types.ts'
import { BEGAN_AT_MS } from '../sim/simulator.ts'
import { isForged, type ToyOptions, toyMessage, toyPeer, toyPublisherKey } from './toy-messages.ts'

/** A subscriber with the neighbours a, b and c, of which b wants bodies. It knows the publisher key. */
function subscriber(verdict: Verdict = 'valid') {
  const machine = new Gossip({ settings: GOSSIP_DEFAULTS, random: () => 0.5 })
  const clock = { nowMs: BEGAN_AT_MS }
  const publisherKey = toyPublisherKey(0, clock.nowMs)
  const effects: GossipEffect[] = []
  const give = (input: GossipInput) => {
    for (const effect of machine.receive(input, clock.nowMs)) {
      effects.push(effect)
      if (effect.kind !== 'check') continue
      give({
        kind: 'checked',
        check: effect,
        verdict: isForged(effect.message) ? 'forged' : effect.message ? verdict : 'valid',
      })
    }
  }
  const hear = (from: string, ...frames: TopicFrame[]) => give({ kind: 'frames', from, frames })
  const wait = (ms: number) => {
    const untilMs = clock.nowMs + ms
    while ((machine.wakeAtMs ?? Number.POSITIVE_INFINITY) <= untilMs) {
      clock.nowMs = machine.wakeAtMs as number
      give({ kind: 'wake' })
    }
    clock.nowMs = untilMs
  }
  hear(
    RELAY,
    { kind: 'welcome', nowMs: clock.nowMs, node: '', edgeKey: new Uint8Array(), pass: '' },
    { kind: 'size', size: 100 },
    { kind: 'publisherKey', publisherKey },
  )
  for (const [i, neighbour] of ['a', 'b', 'c'].entries()) {
    give({ kind: 'linked', neighbour, peer: toyPeer(i + 1) })
    hear(neighbour, { kind: 'bodies', wantsBodies: neighbour === 'b', isCarrier: true })
  }
  effects.length = 0
  return {
    ...{ machine, publisherKey, clock, give, hear, wait },
    /** Replaces the socket. The edge's clock shows `edgeMs`, and the relay replays these frames. */
    reconnect: (edgeMs: number, ...replay: TopicFrame[]) => {
      give({ kind: 'relayLost' })
      hear(RELAY, { kind: 'welcome', nowMs: edgeMs, node: '', edgeKey: new Uint8Array(), pass: '' })
      hear(RELAY, ...replay, { kind: 'replayed' })
    },
    next: (options?: ToyOptions) =>
      ({ kind: 'message', message: toyMessage(publisherKey, ++clock.nowMs, options) }) as const,
    of: (kind: GossipEffect['kind']) => effects.filter((effect) => effect.kind === kind),
    sent: () =>
      effects.flatMap((each) =>
        each.kind === 'send' ? each.frames.map(({ kind }) => `${kind} ${each.to}`.trim()) : [],
      ),
  }
}

it('gossip: sends the body to a neighbour that wants bodies, and the id to the others', () => {
  const { hear, wait, next, sent } = subscriber()
  hear(RELAY, next())
  wait(1_000)
  expect(sent()).toEqual(['message b', 'have a', 'have c'])
})

it('forged message: blames its carrier, is not passed on, and does not block the real one', () => {
  const { publisherKey, hear, of, sent } = subscriber()
  hear('a', { kind: 'message', message: toyMessage(publisherKey, BEGAN_AT_MS, { isForged: true }) })
  expect([of('conduct'), of('deliver'), sent()]).toMatchObject([
    [{ neighbour: 'a', conduct: 'forged' }],
    [],
    [],
  ])
  hear('c', { kind: 'message', message: toyMessage(publisherKey, BEGAN_AT_MS) })
  expect(of('deliver')).toHaveLength(1)
})

it('invalid message: is not delivered, passed on or wanted again, and its carrier is not blamed', () => {
  const { hear, wait, next, of, sent } = subscriber('invalid')
  const frame = next()
  hear('a', frame)
  hear('c', { kind: 'have', ids: [frame.message.id] })
  wait(5_000)
  expect([of('deliver'), of('conduct'), sent()]).toEqual([[], [], []])
})

it('replayed message: is delivered once, also after its id is forgotten', () => {
  const { hear, wait, next, of } = subscriber()
  const frame = next()
  for (let i = 0; i < 4; i++) {
    hear('a', frame)
    wait(AGE_MAX_MS - 1_000)
    hear(RELAY, next())
  }
  expect(of('deliver')).toHaveLength(5)
})

it('withheld message: the next neighbour is asked after 300 ms, and the first has broken its promise', () => {
  const { hear, wait, next, of, sent } = subscriber()
  const frame = next()
  for (const from of ['a', 'c']) hear(from, { kind: 'have', ids: [frame.message.id] })
  wait(599)
  expect(sent()).toEqual(['want a'])
  wait(1)
  hear('c', frame)
  wait(3_000)
  expect(of('conduct')).toMatchObject([
    { neighbour: 'c', conduct: 'kept' },
    { neighbour: 'a', conduct: 'broken' },
  ])
})

it('flood: a neighbour gets no more checks and no more answers than its rate allows', () => {
  const { hear, next, of, sent } = subscriber()
  const frames = Array.from({ length: 1_000 }, () => next())
  hear('a', ...frames)
  expect(of('check')).toHaveLength(MESH_RATE.burst)
  for (let i = 0; i < 1_000; i++) hear('c', { kind: 'want', ids: [frames[0]?.message.id ?? ''] })
  expect(sent().filter((frame) => frame === 'message c')).toHaveLength(MESH_RATE.burst)
})

it('light peer: delivers messages, and passes on neither bodies nor ids', () => {
  const { give, hear, wait, next, of, sent } = subscriber()
  give({ kind: 'carrier', isCarrier: false })
  hear('a', { ...next(), kind: 'unrelayed' })
  wait(5_000)
  expect([of('deliver').length, sent()]).toEqual([1, ['bodies a', 'bodies b', 'bodies c']])
})

it('critical message: takes the relay and the links at once', () => {
  const { publisherKey, give, next, sent } = subscriber()
  give({ kind: 'publish', publisherKey, message: next({ priority: 'critical' }).message })
  expect(sent()).toEqual(['publisherKey', 'message', 'unrelayed a', 'unrelayed b', 'unrelayed c'])
})

it('swallowed message: goes to the neighbours if the relay took it and none of them hears of it', () => {
  const { publisherKey, give, hear, wait, next, sent } = subscriber()
  const frame = next()
  give({ kind: 'publish', publisherKey, message: frame.message })
  hear(RELAY, frame)
  wait(2_000)
  expect(sent()).toContain('unrelayed a')
})

it('send without the relay: takes the links at once, and resolves only when the relay has the message', () => {
  const { publisherKey, clock, give, hear, wait, reconnect, next, of, sent } = subscriber()
  const { message } = next()
  give({ kind: 'relayLost' })
  give({ kind: 'publish', publisherKey, message })
  expect(sent()).toContain('unrelayed a')
  for (const from of ['a', 'b', 'c']) hear(from, { kind: 'have', ids: [message.id] })
  wait(20_000)
  reconnect(clock.nowMs)
  expect([of('sent'), sent().at(-1)]).toEqual([[], 'message'])
  hear(RELAY, { kind: 'message', message })
  expect(of('sent')).toHaveLength(1)
})

it('small topic: the first message on the links does not overtake one that takes the relay', () => {
  const { publisherKey, give, hear, next, of } = subscriber()
  const [first, second, third] = [next(), next(), next()]
  hear(RELAY, { kind: 'size', size: 2 })
  for (const { message } of [first, second]) give({ kind: 'publish', publisherKey, message })
  hear(RELAY, first)
  give({ kind: 'publish', publisherKey, message: third.message })
  const toA = of('send').flatMap((effect) =>
    effect.kind === 'send' && effect.to === 'a' ? effect.frames : [],
  )
  expect(toA).toEqual([first, second, third])
})

it('flood of ids: wanted messages count against the neighbour too, before they are checked', () => {
  const { hear, wait, next, of } = subscriber()
  const frames = Array.from({ length: 1_000 }, () => next())
  hear(
    'a',
    ...idFrames(
      'have',
      frames.map(({ message }) => message.id),
    ),
  )
  wait(300)
  hear('a', ...frames)
  expect(of('check').length).toBeLessThanOrEqual(MESH_RATE.burst)
})

it.each([
  ['is reported once if nobody fills it', false, 1],
  ['is not reported if a neighbour fills it', true, 0],
])('gap between two messages of a publisher: %s', (_, isFilled, reports) => {
  const { hear, wait, next, of } = subscriber()
  wait(2_000)
  const skipped = next()
  hear(RELAY, next({ previousId: skipped.message.id }))
  wait(REPAIR_MS - 1)
  if (isFilled) hear('a', skipped)
  wait(200_000)
  expect(of('missed')).toHaveLength(reports)
})

it('predecessor of a message: is not missing if it is from before the subscription, or was delivered long ago', () => {
  const { publisherKey, hear, wait, next, of } = subscriber()
  wait(2_000)
  const first = next({ previousId: toyMessage(publisherKey, BEGAN_AT_MS - 1).id })
  hear(RELAY, first)
  wait(10 * AGE_MAX_MS)
  hear(RELAY, next({ previousId: first.message.id }))
  wait(REPAIR_MS)
  expect([of('deliver').length, of('missed')]).toEqual([2, []])
})

it.each([
  ['is delivered when the key comes late', true, [1, 0]],
  ['is reported if the key never comes', false, [0, 1]],
])('message of an unknown publisher: %s', (_, doesKeyCome, expected) => {
  const { clock, hear, wait, of } = subscriber()
  const publisherKey = toyPublisherKey(7, clock.nowMs)
  hear(RELAY, { kind: 'message', message: toyMessage(publisherKey, clock.nowMs) })
  wait(8_000)
  if (doesKeyCome) hear(RELAY, { kind: 'publisherKey', publisherKey })
  wait(REPAIR_MS)
  expect([of('deliver').length, of('missed').length]).toEqual(expected)
})

it('clock that jumps a day ahead: causes neither a duplicate nor a loss', () => {
  const { publisherKey, clock, give, hear, wait, reconnect, next, of } = subscriber()
  const [before, after] = [next(), next()]
  const edgeMs = clock.nowMs
  hear(RELAY, before)
  clock.nowMs += 86_400_000
  give({
    kind: 'publish',
    publisherKey: toyPublisherKey(9, clock.nowMs),
    message: toyMessage(toyPublisherKey(9, 0), clock.nowMs),
  })
  give({ kind: 'pong', pingedAtMs: clock.nowMs })
  hear(RELAY, after)
  expect(of('reconnect')).toHaveLength(1)
  reconnect(edgeMs + 500, before, after)
  wait(REPAIR_MS)
  expect(of('send')).toContainEqual({
    kind: 'send',
    to: RELAY,
    frames: [{ kind: 'resume', sinceMs: BEGAN_AT_MS }],
  })
  expect(of('deliver')).toMatchObject([before, after].map(({ message }) => ({ publisherKey, message })))
  expect(of('missed')).toEqual([])
})

it('move to another edge: is reported, whatever its relay replays', () => {
  const { clock, give, reconnect, of } = subscriber()
  give({ kind: 'moved' })
  reconnect(clock.nowMs)
  expect(of('missed')).toHaveLength(1)
})
