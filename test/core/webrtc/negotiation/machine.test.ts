// Tests how two peers open, maintain and give up a direct connection.

import { describe, expect, it } from 'vitest'
import { NegotiationMachine } from '../../../../protocol/core/webrtc/negotiation/machine.ts'
import { SIGNAL_RESEND_MS } from '../../../../protocol/core/webrtc/negotiation/outgoing-signals.ts'
import {
  ATTEMPT_RETRY_MAX_MS,
  ATTEMPT_RETRY_MS,
  ATTEMPT_TIMEOUT_MS,
  RESTART_TIMEOUT_MS,
} from '../../../../protocol/core/webrtc/negotiation/timing.ts'
import { seeded } from '../../link/simulation.ts'
import { Pair } from './pair.ts'

function open(): Pair {
  const pair = new Pair(seeded(1))
  pair.connects(pair.other)
  pair.after(2_000)
  expect(pair.bothOpen).toBe(true)

  return pair
}

describe('connecting', () => {
  it('takes less than a second, whichever peer starts', () => {
    for (const who of ['polite', 'other'] as const) {
      const pair = new Pair()
      pair.connects(pair[who])
      pair.after(1_000)
      expect(pair.bothOpen).toBe(true)
      expect(pair.polite.outcomes).toEqual(['opened'])
      expect(pair.polite.machine.wakeAtMs ?? pair.nowMs + 60_000).toBeGreaterThan(pair.nowMs)
    }
  })

  it('opens only one connection if both peers make an offer at once', () => {
    const pair = new Pair(seeded(2))
    for (const party of pair.parties) {
      pair.connects(party)
    }

    pair.after(1_000)
    expect(pair.bothOpen).toBe(true)
    expect(
      pair.parties.map(({ outcomes }) => outcomes.filter((each) => each === 'opened').length),
    ).toEqual([1, 1])
  })

  it('is not disturbed by a late copy of the offer that lost the collision', () => {
    const pair = new Pair(seeded(3))
    for (const party of pair.parties) {
      pair.connects(party)
    }

    pair.after(1_000)
    const [late] = pair.polite.signals.filter(({ kind }) => kind === 'offer')
    if (late !== undefined) {
      pair.dispatch(pair.other, { kind: 'signal', frame: late })
    }

    pair.after(20_000)
    expect(pair.other.outcomes.filter((each) => !each.startsWith('drop'))).toEqual(['opened'])
    expect(pair.bothOpen).toBe(true)
  })

  it.each(['offer', 'answer', 'candidates'] as const)(
    'survives the loss of the first %s',
    (kind) => {
      const pair = new Pair(seeded(4))
      for (const party of pair.parties) {
        const dispatch = party.machine.receive.bind(party.machine)
        let lost = false
        party.machine.receive = (input, nowMs) => {
          if (input.kind !== 'signal' || input.frame.kind !== kind || lost) {
            return dispatch(input, nowMs)
          }

          lost = true
          return []
        }
      }

      pair.connects(pair.other)
      pair.after(2 * SIGNAL_RESEND_MS + 1_000)
      expect(pair.bothOpen).toBe(true)
    },
  )

  it('waits for the longest backoff if a postponed attempt is skipped', () => {
    let canSignal = false
    const machine = new NegotiationMachine({
      canSignal: () => canSignal,
      polite: false,
      random: () => 0,
      declineReason: () => undefined,
    })

    machine.receive({ kind: 'connect' }, 0)
    machine.receive({ kind: 'skip', reason: 'udp-blocked' }, 0)
    canSignal = true

    expect(machine.receive({ kind: 'signalingRestored' }, 1)).toEqual([])
    expect(machine.wakeAtMs).toBe(ATTEMPT_RETRY_MAX_MS)
  })

  it('sends the first candidate at once, and batches later ones', () => {
    const machine = new NegotiationMachine({
      canSignal: () => true,
      polite: false,
      random: () => 0.5,
      declineReason: () => undefined,
    })

    const [{ connection }] = machine.receive({ kind: 'connect' }, 0) as [
      { kind: 'create'; connection: number },
    ]
    machine.receive(
      { kind: 'localDescription', connection, type: 'offer', round: 1, sdp: 'offer' },
      0,
    )
    machine.receive({ kind: 'candidate', connection, candidate: 'first' }, 1)
    expect(machine.wakeAtMs).toBe(1)
    expect(machine.receive({ kind: 'wake' }, 1)).toMatchObject([
      { frame: { candidates: ['first'] } },
    ])

    for (const candidate of ['second', 'third']) {
      machine.receive({ kind: 'candidate', connection, candidate }, 2)
    }

    expect(machine.wakeAtMs).toBe(22)
    expect(machine.receive({ kind: 'wake' }, 22)).toMatchObject([
      { frame: { candidates: ['second', 'third'] } },
    ])
  })

  it('produces a valid connection id even from extreme random numbers', () => {
    for (const chance of [0, 1 - 2 ** -33, 1 - 2 ** -53]) {
      const pair = new Pair(() => chance)
      pair.connects(pair.other)
      pair.after(10)
      const id = pair.other.browser?.id ?? 0
      expect(id).toBeGreaterThan(0)
      expect(id).toBeLessThan(2 ** 32)
    }
  })
})

describe('failed attempts', () => {
  it('an unanswered offer fails as no-answer, and is retried with backoff', () => {
    const pair = new Pair(seeded(5))
    pair.loss = 1
    pair.connects(pair.other)
    pair.after(ATTEMPT_TIMEOUT_MS)
    expect(pair.other.outcomes).toEqual(['failed no-answer'])
    pair.after(ATTEMPT_RETRY_MS * 1.25)
    expect(pair.other.machine.state.kind).toBe('attempting')
    pair.after(3_600_000)
    const failures = pair.other.outcomes.length
    expect(failures).toBeGreaterThan(8)
    expect(failures).toBeLessThan(20)
  })

  it('both peers report no-path when the attempt times out, and connect after the network changes', () => {
    const pair = new Pair(seeded(6))
    pair.network = false
    pair.connects(pair.other)
    pair.after(ATTEMPT_TIMEOUT_MS + 100)
    expect(pair.parties.map(({ outcomes }) => outcomes)).toEqual([
      ['failed no-path'],
      ['failed no-path'],
    ])
    pair.network = true
    pair.dispatch(pair.other, { kind: 'networkChanged' })
    pair.after(1_000)
    expect(pair.bothOpen).toBe(true)
  })

  it('a declined offer is not repeated, but the other peer can make an offer', () => {
    const pair = new Pair(seeded(7))
    pair.polite.declineReason = 'relay-only'
    pair.connects(pair.other)
    pair.after(3_600_000)
    expect(pair.other.machine.state).toEqual({ kind: 'declined', reason: 'relay-only' })
    expect(pair.other.signals.filter(({ kind }) => kind === 'offer').length).toBe(1)
    pair.polite.declineReason = undefined
    pair.connects(pair.polite)
    pair.after(1_000)
    expect(pair.bothOpen).toBe(true)
  })

  it('the connection limit does not prevent an existing connection from being replaced', () => {
    const pair = open()
    pair.polite.declineReason = 'too-many'
    const frame = { kind: 'offer', connection: 77, round: 1, sdp: 'anew' } as const
    pair.dispatch(pair.polite, { kind: 'signal', frame })
    expect(pair.polite.browser?.id).toBe(77)
    pair.dispatch(pair.polite, { kind: 'disconnect' })
    pair.dispatch(pair.polite, { kind: 'signal', frame: { ...frame, connection: 78 } })
    expect(pair.polite.signals.at(-1)).toEqual({
      kind: 'decline',
      connection: 78,
      reason: 'too-many',
    })
  })

  it('closed peers make no further attempts', () => {
    const pair = open()
    for (const party of pair.parties) {
      pair.dispatch(party, { kind: 'disconnect' })
    }

    expect(pair.parties.map(({ machine }) => machine.wakeAtMs)).toEqual([undefined, undefined])
    pair.after(60_000)
    expect(pair.parties.map(({ machine }) => machine.state.kind)).toEqual(['idle', 'idle'])
  })
})

describe('an open connection', () => {
  it('survives unnecessary ICE restarts', () => {
    const pair = open()
    const { id } = pair.other.browser ?? { id: 0 }

    for (let i = 0; i < 5; i++) {
      for (const party of pair.parties) {
        pair.dispatch(party, { kind: 'networkChanged' })
      }

      pair.after(60_000)
    }

    expect(pair.other.browser?.id).toBe(id)
    expect(pair.polite.outcomes.filter((each) => each !== 'drop stale')).toEqual(['opened'])
  })

  it('survives an unnecessary ICE restart that gets no answer, and eventually stops retrying it', () => {
    const pair = open()
    pair.loss = 1
    const before = pair.other.signals.length
    pair.dispatch(pair.other, { kind: 'networkChanged' })
    pair.after(3_600_000)
    expect(pair.other.machine.state.kind).toBe('open')
    expect(pair.other.signals.length - before).toBeLessThan(30)
    pair.loss = 0
    pair.changesNetwork(pair.other)
    pair.after(3_000)
    expect(pair.bothOpen).toBe(true)
  })

  it('restarts ICE immediately when the network changes, and keeps the same connection id', () => {
    const pair = open()
    const { id } = pair.other.browser ?? { id: 0 }

    for (const party of pair.parties) {
      pair.changesNetwork(party)
      pair.after(1_000)
      expect(pair.bothOpen).toBe(true)
    }

    expect(pair.other.browser?.id).toBe(id)
  })

  it('restarts ICE when it goes silent for an unknown reason', () => {
    const pair = open()
    pair.changesNetwork(pair.polite, false)
    pair.after(5_000)
    expect(pair.bothOpen).toBe(true)
  })

  it('completes an ICE restart even if the answer is lost and the answering peer notices no problem', () => {
    const pair = open()
    const receive = pair.other.machine.receive.bind(pair.other.machine)
    let lost = 0
    pair.other.machine.receive = (input, nowMs) =>
      input.kind === 'signal' && input.frame.kind === 'answer' && lost++ === 0
        ? []
        : receive(input, nowMs)
    pair.changesNetwork(pair.other)
    pair.after(500)
    pair.dispatch(pair.polite, { kind: 'responsive' })
    pair.after(SIGNAL_RESEND_MS + 1_000)
    expect([pair.bothOpen, lost]).toEqual([true, 2])
  })

  it('completes an ICE restart even if an answer is lost and the polite peer then makes its own offer', () => {
    const pair = open()
    const receive = pair.other.machine.receive.bind(pair.other.machine)
    let lost = 0
    pair.other.machine.receive = (input, nowMs) =>
      input.kind === 'signal' && input.frame.kind === 'answer' && lost++ === 0
        ? []
        : receive(input, nowMs)
    pair.changesNetwork(pair.other)
    pair.after(500)
    pair.dispatch(pair.polite, { kind: 'networkChanged' })
    pair.after(2 * SIGNAL_RESEND_MS + 1_000)
    expect(pair.bothOpen).toBe(true)
    expect(
      pair.parties.flatMap(({ outcomes }) => outcomes).filter((each) => each.startsWith('failed')),
    ).toEqual([])
  })

  it('restarts ICE when its TURN credentials are renewed, and stays open during the restart', () => {
    const pair = open()
    const connection = pair.other.browser?.id ?? 0
    const offers = () => pair.other.signals.filter(({ kind }) => kind === 'offer')
    pair.dispatch(pair.other, { kind: 'turnRenewed', connection: connection + 1 })
    expect(offers()).toHaveLength(1)

    // Both peers make an offer. The polite one withdraws its own.
    for (const party of pair.parties) {
      pair.dispatch(party, { kind: 'turnRenewed', connection })
    }

    pair.after(60_000)
    expect(offers().map((frame) => 'round' in frame && frame.round)).toEqual([1, 2])
    expect(pair.bothOpen).toBe(true)
    expect(pair.other.browser?.id).toBe(connection)
    expect(
      pair.parties.flatMap(({ outcomes }) => outcomes).filter((each) => !each.startsWith('drop')),
    ).toEqual(['opened', 'opened'])
  })

  it('does not restart ICE for new TURN credentials while it is still being opened', () => {
    const pair = new Pair(seeded(9))
    pair.network = false
    pair.connects(pair.other)
    pair.after(1_000)
    const offers = () => pair.other.signals.filter(({ kind }) => kind === 'offer').length
    const before = offers()
    pair.dispatch(pair.other, { kind: 'turnRenewed', connection: pair.other.browser?.id ?? 0 })
    pair.after(100)
    expect([offers(), pair.other.machine.state.kind]).toEqual([before, 'attempting'])
  })

  it('is given up if it stays silent, even if ICE reports it as connected', () => {
    const pair = open()
    const connection = pair.other.browser?.id ?? 0
    pair.loss = 1
    pair.dispatch(pair.other, { kind: 'silent' })
    pair.after(1_000)
    pair.dispatch(pair.other, { kind: 'iceState', connection, state: 'connected' })
    pair.after(RESTART_TIMEOUT_MS + 2_500)
    expect(pair.other.machine.state.kind).not.toBe('open')
  })

  it('is replaced when the other peer has lost its end of the connection', () => {
    const pair = open()
    pair.dispatch(pair.polite, { kind: 'disconnect' })
    pair.after(5_000)
    expect(pair.bothOpen).toBe(true)
  })
})
