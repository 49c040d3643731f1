// Tests the gossip machine against hostile neighbours, lost messages and wrong clocks.

import { expect, it } from 'vitest'
import { idFrames, type TopicFrame } from '../../../../protocol/features/topics/frames.ts'
import { REPAIR_MS } from '../../../../protocol/features/topics/gossip/continuity.ts'
import {
  AGE_MAX_MS,
  GOSSIP_DEFAULTS,
  MESH_RATE,
} from '../../../../protocol/features/topics/gossip/limits.ts'
import { Gossip } from '../../../../protocol/features/topics/gossip/machine.ts'
import {
  type GossipEffect,
  type GossipInput,
  RELAY,
  type Verdict,
} from '../../../../protocol/features/topics/gossip/types.ts'
import { START_TIME_MS } from '../../../sim/simulator.ts'
import { isForged, type ToyOptions, toyCertificate, toyMessage, toyPeer } from '../toy-messages.ts'

const LEASE_MS = 60_000

/** The first byte of the signature says whether the permit is forged. */
function permitFrame(issuedAtMs: number, firstSignatureByte = 0): TopicFrame {
  const signature = Uint8Array.of(firstSignatureByte)
  return { kind: 'permit', permit: { issuedAtMs, expiresAtMs: issuedAtMs + LEASE_MS, signature } }
}

/** Answers a request to verify something. `verdict` applies to messages that are not forged. */
function answerCheck(check: GossipEffect, verdict: Verdict): GossipInput | undefined {
  switch (check.kind) {
    case 'checkCertificate':
      return { kind: 'checked', check, verdict: 'valid' }
    case 'checkMessage':
      return { kind: 'checked', check, verdict: isForged(check.message) ? 'forged' : verdict }
    case 'checkPermit':
      return { kind: 'permitChecked', check, isValid: check.permit.signature[0] === 0 }
    default:
      return undefined
  }
}

/**
 * Creates a subscriber that already knows the certificate and has the neighbours a, b and c. Only b
 * has requested full messages.
 */
function subscriber(verdict: Verdict = 'valid') {
  const machine = new Gossip({ settings: GOSSIP_DEFAULTS, random: () => 0.5 })
  const clock = { nowMs: START_TIME_MS }
  const certificate = toyCertificate(0, clock.nowMs)
  const effects: GossipEffect[] = []
  const dispatch = (input: GossipInput) => {
    for (const effect of machine.receive(input, clock.nowMs)) {
      effects.push(effect)

      const answer = answerCheck(effect, verdict)
      if (answer !== undefined) {
        dispatch(answer)
      }
    }
  }

  const receive = (from: string, ...frames: TopicFrame[]) =>
    dispatch({ kind: 'frames', from, frames })
  const wait = (ms: number) => {
    const untilMs = clock.nowMs + ms
    while ((machine.wakeAtMs ?? Number.POSITIVE_INFINITY) <= untilMs) {
      clock.nowMs = machine.wakeAtMs as number
      dispatch({ kind: 'wake' })
    }

    clock.nowMs = untilMs
  }

  receive(
    RELAY,
    { kind: 'welcome', nowMs: clock.nowMs, node: '', edgeKey: new Uint8Array(), pass: '' },
    { kind: 'size', size: 100 },
    { kind: 'certificate', certificate },
  )

  for (const [i, neighbour] of ['a', 'b', 'c'].entries()) {
    dispatch({ kind: 'linked', neighbour, peer: toyPeer(i + 1) })
    receive(neighbour, { kind: 'mode', wantsBodies: neighbour === 'b', isForwarder: true })
  }

  effects.length = 0
  return {
    ...{ machine, certificate, clock, dispatch, receive, wait },
    /**
     * Simulates a reconnect after which the edge's clock shows `edgeMs` and the relay replays these
     * frames.
     */
    reconnect: (edgeMs: number, ...replay: TopicFrame[]) => {
      dispatch({ kind: 'relayLost' })
      receive(RELAY, {
        kind: 'welcome',
        nowMs: edgeMs,
        node: '',
        edgeKey: new Uint8Array(),
        pass: '',
      })

      receive(RELAY, ...replay, { kind: 'replayed' })
    },
    next: (options?: ToyOptions) =>
      ({ kind: 'message', message: toyMessage(certificate, ++clock.nowMs, options) }) as const,
    of: (kind: GossipEffect['kind']) => effects.filter((effect) => effect.kind === kind),
    sent: () =>
      effects.flatMap((each) =>
        each.kind === 'send'
          ? each.frames.map(({ kind }) => (each.to === RELAY ? kind : `${kind} ${each.to}`))
          : [],
      ),
  }
}

it('sends the full message to neighbours that requested full messages, and only its id to the others', () => {
  const { receive, wait, next, sent } = subscriber()
  receive(RELAY, next())
  wait(1_000)
  expect(sent()).toEqual(['message b', 'have a', 'have c'])
})

it('does not announce a message to a neighbour that has announced it first', () => {
  const { receive, wait, next, sent } = subscriber()
  const frame = next()
  receive(RELAY, frame)
  receive('a', { kind: 'have', ids: [frame.message.id] })
  wait(1_000)
  expect(sent()).toEqual(['message b', 'have c'])
})

it('drops a forged message, penalizes the neighbour that sent it, and still delivers the genuine message', () => {
  const { certificate, receive, of, sent } = subscriber()
  receive('a', {
    kind: 'message',
    message: toyMessage(certificate, START_TIME_MS, { isForged: true }),
  })
  expect([of('rateNeighbour'), of('deliver'), sent()]).toMatchObject([
    [{ neighbour: 'a', conduct: 'forged' }],
    [],
    [],
  ])

  receive('c', { kind: 'message', message: toyMessage(certificate, START_TIME_MS) })
  expect(of('deliver')).toHaveLength(1)
})

it('drops an invalid message without forwarding it, requesting it again or penalizing the neighbour', () => {
  const { receive, wait, next, of, sent } = subscriber('unacceptable')
  const frame = next()
  receive('a', frame)
  receive('c', { kind: 'have', ids: [frame.message.id] })
  wait(5_000)
  expect([of('deliver'), of('rateNeighbour'), sent()]).toEqual([[], [], []])
})

it('delivers a replayed message only once, even after its id has been forgotten', () => {
  const { receive, wait, next, of } = subscriber()
  const frame = next()

  for (let i = 0; i < 4; i++) {
    receive('a', frame)
    wait(AGE_MAX_MS - 1_000)
    receive(RELAY, next())
  }

  expect(of('deliver')).toHaveLength(5)
})

it('requests a message from the next neighbour after 300 ms if the first withholds it, and penalizes the first', () => {
  const { receive, wait, next, of, sent } = subscriber()
  const frame = next()

  for (const from of ['a', 'c']) {
    receive(from, { kind: 'have', ids: [frame.message.id] })
  }

  wait(599)
  expect(sent()).toEqual(['want a'])
  wait(1)
  receive('c', frame)
  wait(3_000)
  expect(of('rateNeighbour')).toMatchObject([
    { neighbour: 'c', conduct: 'delivered' },
    { neighbour: 'a', conduct: 'undelivered' },
  ])
})

it("applies a flooding neighbour's rate limit both to verifying its messages and to answering its requests", () => {
  const { receive, next, of, sent } = subscriber()
  const frames = Array.from({ length: 1_000 }, () => next())
  receive('a', ...frames)
  expect([...of('checkCertificate'), ...of('checkMessage')]).toHaveLength(MESH_RATE.burst)

  for (let i = 0; i < 1_000; i++) {
    receive('c', { kind: 'want', ids: [frames[0]?.message.id ?? ''] })
  }

  expect(sent().filter((frame) => frame === 'message c')).toHaveLength(MESH_RATE.burst)
})

it('delivers messages to the application of a light peer, but forwards neither the messages nor their ids', () => {
  const { dispatch, receive, wait, next, of, sent } = subscriber()
  dispatch({ kind: 'forwardingChanged', isForwarder: false })
  receive('a', { ...next(), kind: 'flood' })
  wait(5_000)
  expect([of('deliver').length, sent()]).toEqual([1, ['mode a', 'mode b', 'mode c']])
})

it('sends a critical message to the relay and over the links at the same time', () => {
  const { certificate, dispatch, next, sent } = subscriber()
  dispatch({ kind: 'publish', certificate, message: next({ priority: 'critical' }).message })
  expect(sent()).toEqual(['certificate', 'message', 'flood a', 'flood b', 'flood c'])
})

it('sends a message that the relay has confirmed to the neighbours too, if none of them announces it', () => {
  const { certificate, dispatch, receive, wait, next, sent } = subscriber()
  const frame = next()
  dispatch({ kind: 'publish', certificate, message: frame.message })
  receive(RELAY, frame)
  wait(2_000)
  expect(sent()).toContain('flood a')
})

it('sends over the links immediately while the relay is down, but resolves the send only once the relay confirms', () => {
  const { certificate, clock, dispatch, receive, wait, reconnect, next, of, sent } = subscriber()
  const { message } = next()
  dispatch({ kind: 'relayLost' })
  dispatch({ kind: 'publish', certificate, message })
  expect(sent()).toContain('flood a')

  for (const from of ['a', 'b', 'c']) {
    receive(from, { kind: 'have', ids: [message.id] })
  }

  wait(20_000)
  reconnect(clock.nowMs)
  expect([of('accepted'), sent().at(-1)]).toEqual([[], 'message'])
  receive(RELAY, { kind: 'message', message })
  expect(of('accepted')).toHaveLength(1)
})

it('keeps messages in order when a small topic starts sending over its links', () => {
  const { certificate, dispatch, receive, next, of } = subscriber()
  const [first, second, third] = [next(), next(), next()]
  receive(RELAY, { kind: 'size', size: 2 })

  for (const { message } of [first, second]) {
    dispatch({ kind: 'publish', certificate, message })
  }

  receive(RELAY, first)
  dispatch({ kind: 'publish', certificate, message: third.message })
  const toA = of('send').flatMap((effect) =>
    effect.kind === 'send' && effect.to === 'a' ? effect.frames : [],
  )
  expect(toA).toEqual([first, second, third])
})

it("charges requested messages to the neighbour's rate limit before verifying them", () => {
  const { receive, wait, next, of } = subscriber()
  const frames = Array.from({ length: 1_000 }, () => next())
  receive(
    'a',
    ...idFrames(
      'have',
      frames.map(({ message }) => message.id),
    ),
  )

  wait(300)
  receive('a', ...frames)
  expect([...of('checkCertificate'), ...of('checkMessage')].length).toBeLessThanOrEqual(
    MESH_RATE.burst,
  )
})

it.each([
  ['is reported once if nobody fills it', false, 1],
  ['is not reported if a neighbour fills it', true, 0],
])('a gap between two messages from the same publisher %s', (_, isFilled, reports) => {
  const { receive, wait, next, of } = subscriber()
  wait(2_000)
  const skipped = next()
  receive(RELAY, next({ previousId: skipped.message.id }))
  wait(REPAIR_MS - 1)

  if (isFilled) {
    receive('a', skipped)
  }

  wait(200_000)
  expect(of('missed')).toHaveLength(reports)
})

it('does not report the previous message as missing if it was sent before the subscription or was delivered long ago', () => {
  const { certificate, receive, wait, next, of } = subscriber()
  wait(2_000)
  const first = next({ previousId: toyMessage(certificate, START_TIME_MS - 1).id })
  receive(RELAY, first)
  wait(10 * AGE_MAX_MS)
  receive(RELAY, next({ previousId: first.message.id }))
  wait(REPAIR_MS)
  expect([of('deliver').length, of('missed')]).toEqual([2, []])
})

it.each([
  ['is delivered when the certificate arrives late', true, [1, 0]],
  ['is reported as missed if the certificate never arrives', false, [0, 1]],
])('a message with an unknown certificate %s', (_, doesCertificateCome, expected) => {
  const { clock, receive, wait, of } = subscriber()
  const certificate = toyCertificate(7, clock.nowMs)
  receive(RELAY, { kind: 'message', message: toyMessage(certificate, clock.nowMs) })
  wait(8_000)

  if (doesCertificateCome) {
    receive(RELAY, { kind: 'certificate', certificate })
  }

  wait(REPAIR_MS)
  expect([of('deliver').length, of('missed').length]).toEqual(expected)
})

it('accepts a late certificate during an outage, but only from the neighbour whose message is waiting for it', () => {
  const { clock, dispatch, receive, wait, of } = subscriber()
  dispatch({ kind: 'relayLost' })
  const certificate = toyCertificate(7, clock.nowMs)
  receive('a', { kind: 'flood', message: toyMessage(certificate, clock.nowMs) })
  wait(GOSSIP_DEFAULTS.promiseMs + 1_000)
  receive('c', { kind: 'certificate', certificate })
  expect([...of('checkCertificate'), ...of('checkMessage')]).toEqual([])
  receive('a', { kind: 'certificate', certificate })
  expect(of('deliver')).toHaveLength(1)
})

it('neither duplicates nor loses messages when the clock jumps a day ahead', () => {
  const { certificate, clock, dispatch, receive, wait, reconnect, next, of } = subscriber()
  const [before, after] = [next(), next()]
  const edgeMs = clock.nowMs
  receive(RELAY, before)
  clock.nowMs += 86_400_000
  dispatch({
    kind: 'publish',
    certificate: toyCertificate(9, clock.nowMs),
    message: toyMessage(toyCertificate(9, 0), clock.nowMs),
  })

  dispatch({ kind: 'pong', pingedAtMs: clock.nowMs })
  receive(RELAY, after)
  expect(of('reconnect')).toHaveLength(1)
  reconnect(edgeMs + 500, before, after)
  wait(REPAIR_MS)
  expect(of('send')).toContainEqual({
    kind: 'send',
    to: RELAY,
    frames: [{ kind: 'resume', sinceMs: START_TIME_MS }],
  })

  expect(of('deliver')).toMatchObject(
    [before, after].map(({ message }) => ({ certificate, message })),
  )
  expect(of('missed')).toEqual([])
})

it('emits a missed event after switching to another edge, regardless of what the new relay replays', () => {
  const { clock, dispatch, reconnect, of } = subscriber()
  dispatch({ kind: 'edgeSwitched' })
  reconnect(clock.nowMs)
  expect(of('missed')).toHaveLength(1)
})

it('asks its neighbours for confirmations until enough different peers have answered', () => {
  const { certificate, dispatch, receive, wait, next, of, sent } = subscriber()
  const { message } = next()
  const confirmed: TopicFrame = { kind: 'confirmed', ids: [message.id] }
  const questions = () => sent().filter((each) => each.startsWith('confirm '))
  dispatch({ kind: 'linked', neighbour: 'second tab of a', peer: toyPeer(1) })
  dispatch({ kind: 'publish', certificate, message })
  dispatch({ kind: 'collectConfirmations', id: message.id, needed: 2 })

  for (const from of ['a', 'a', 'second tab of a', 'stranger', RELAY]) {
    receive(from, confirmed)
  }

  wait(GOSSIP_DEFAULTS.wantMs)
  expect(questions().slice(4)).toEqual(['confirm b', 'confirm c'])

  for (const from of ['b', 'c']) {
    receive(from, confirmed)
  }

  wait(10_000)
  expect(questions()).toHaveLength(6)
  expect(of('confirmed')).toMatchObject([{ count: 1 }, { count: 2 }])
})

it.each([
  ['valid', ['confirmed a']],
  ['unacceptable', []],
] as const)(
  'confirms a message only after it has arrived, and only if it is valid: %s',
  (verdict, expected) => {
    const { receive, next, sent } = subscriber(verdict)
    const frame = next()
    const question: TopicFrame = { kind: 'confirm', ids: [frame.message.id] }
    receive('a', question)
    receive(RELAY, frame)
    receive('a', question)
    expect(sent().filter((each) => each.startsWith('confirmed'))).toEqual(expected)
  },
)

it("fetches certificates again once the edge's key has been replaced", () => {
  const { clock, receive, next, of, sent } = subscriber()
  const edgeKey = new Uint8Array(32).fill(1)
  receive(RELAY, { kind: 'welcome', nowMs: clock.nowMs, node: '', edgeKey, pass: '' })
  receive('a', permitFrame(clock.nowMs))
  receive('a', next())

  expect(of('deliver')).toEqual([])
  expect(sent()).toContain('wantCertificate a')
})

it.each([
  ['reconnects first if its own clock is wrong', 0, 1],
  ['does not reconnect if it has corrected its clock already', 3_600_000, 0],
])('has a stale message dated again, and %s', (_, correctionMs, reconnects) => {
  const { certificate, clock, dispatch, receive, reconnect, next, of } = subscriber()
  const { message } = next()
  dispatch({ kind: 'publish', certificate, message })
  reconnect(clock.nowMs + correctionMs)
  receive(RELAY, { kind: 'refused', id: message.id, reason: 'stale', retryAfterMs: 0 })

  expect(of('signAgain')).toEqual([{ kind: 'signAgain', id: message.id }])
  expect(of('refused')).toEqual([])
  expect(of('reconnect')).toHaveLength(reconnects)
})

it.each([false, true])('says whether a refused message may have arrived before: %s', (isResent) => {
  const { certificate, clock, dispatch, receive, reconnect, next, of } = subscriber()
  const { message } = next()
  dispatch({ kind: 'publish', certificate, message })

  if (isResent) {
    reconnect(clock.nowMs)
  }

  receive(RELAY, { kind: 'refused', id: message.id, reason: 'not-allowed', retryAfterMs: 0 })
  expect(of('refused')).toMatchObject([{ mayHaveArrived: isResent }])
})

it.each(['original', 'redated'] as const)(
  'delivers a message that was dated again only once, if the %s copy arrives first',
  (first) => {
    const { receive, wait, next, of } = subscriber()
    const original = next()
    const copies = { original, redated: next({ originalId: original.message.id }) }
    receive('a', copies[first], copies.original, copies.redated)
    wait(2 * REPAIR_MS)

    expect(of('deliver')).toHaveLength(1)
    expect(of('missed')).toEqual([])
  },
)

it('does not let a publisher suppress a message of another by claiming to have dated it again', () => {
  const { clock, receive, next, of } = subscriber()
  const genuine = next()
  const certificate = toyCertificate(7, clock.nowMs)
  const message = toyMessage(certificate, clock.nowMs, { originalId: genuine.message.id })
  receive(RELAY, { kind: 'certificate', certificate }, { kind: 'message', message }, genuine)

  expect(of('deliver')).toMatchObject([{ message }, { message: genuine.message }])
})

/** Creates a subscriber on an edge that requires tokens. No neighbour has shown a permit yet. */
function subscriberOnClosedEdge() {
  const base = subscriber()
  const { certificate, clock, receive, next, sent } = base
  const edgeKey = new Uint8Array(32).fill(1)
  receive(RELAY, { kind: 'welcome', nowMs: clock.nowMs, node: '', edgeKey, pass: '' })
  receive(RELAY, { kind: 'replayed' }, { kind: 'certificate', certificate })

  return {
    ...base,
    edgeKey,
    /** Every neighbour tries to get a new message. Returns the names of those that do. */
    findReaders(source = RELAY): string[] {
      const earlier = sent().length
      const frame = next()
      receive(source, frame)

      const neighbours = ['a', 'b', 'c'].filter((name) => name !== source)
      for (const name of neighbours) {
        receive(name, { kind: 'want', ids: [frame.message.id] })
      }

      return neighbours.filter((name) => sent().slice(earlier).includes(`message ${name}`))
    },
  }
}

it('gives messages only to neighbours that have shown a genuine and current permit', () => {
  const { clock, receive, findReaders } = subscriberOnClosedEdge()
  expect(findReaders()).toEqual([])

  receive('a', permitFrame(clock.nowMs))
  receive('b', permitFrame(clock.nowMs, 1))
  receive('c', permitFrame(clock.nowMs - 2 * LEASE_MS))
  expect(findReaders()).toEqual(['a'])
})

it('cuts off a neighbour whose permit has expired, until it shows a new one', () => {
  const { clock, receive, wait, findReaders } = subscriberOnClosedEdge()
  receive('a', permitFrame(clock.nowMs))
  receive('b', permitFrame(clock.nowMs))

  wait(LEASE_MS + 1)
  receive('a', permitFrame(clock.nowMs))
  receive(RELAY, permitFrame(clock.nowMs))
  expect(findReaders()).toEqual(['a'])

  receive('b', permitFrame(clock.nowMs))
  expect(findReaders()).toEqual(['a', 'b'])
})

it('keeps its neighbours and accepts new ones during an outage that outlasts their permits', () => {
  const { clock, dispatch, receive, wait, findReaders } = subscriberOnClosedEdge()
  const lastPermit = permitFrame(clock.nowMs)
  receive('a', lastPermit)
  receive('b', lastPermit)

  dispatch({ kind: 'relayLost' })
  wait(30 * LEASE_MS)
  receive('c', lastPermit)
  expect(findReaders('a')).toEqual(['b', 'c'])
})

it('keeps its neighbours if the relay accepts a socket in an outage, but issues no permit', () => {
  const { clock, dispatch, receive, wait, edgeKey, findReaders } = subscriberOnClosedEdge()
  receive('a', permitFrame(clock.nowMs))
  receive('b', permitFrame(clock.nowMs))
  dispatch({ kind: 'relayLost' })
  wait(2 * LEASE_MS)

  // The relay cannot reach the object that knows the revoked tokens, and closes the socket again.
  receive(RELAY, { kind: 'welcome', nowMs: clock.nowMs, node: '', edgeKey, pass: '' })
  dispatch({ kind: 'relayLost' })

  expect(findReaders('a')).toEqual(['b'])
})

it("does not let another peer inherit a neighbour's permit by taking its connection id", () => {
  const { clock, dispatch, receive, findReaders } = subscriberOnClosedEdge()
  receive('a', permitFrame(clock.nowMs))
  dispatch({ kind: 'linked', neighbour: 'a', peer: toyPeer(9) })
  expect(findReaders()).toEqual([])
})

it('shows its permit to linked peers when it is issued, on a new link, and on request', () => {
  const { clock, dispatch, receive, sent } = subscriberOnClosedEdge()
  const earlier = sent().length

  receive(RELAY, permitFrame(clock.nowMs))
  dispatch({ kind: 'linked', neighbour: 'd', peer: toyPeer(4) })
  receive('a', { kind: 'wantPermit' })

  const onIssue = ['permit a', 'permit b', 'permit c']
  expect(sent().slice(earlier)).toEqual([...onIssue, 'permit d', 'wantPermit d', 'permit a'])
})
