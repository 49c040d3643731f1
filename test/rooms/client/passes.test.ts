// Tests how the room client handles passes. The client opens a socket only with a pass, requests a
// new pass if one is refused, and renews the pass before it expires.

import { describe, expect, it } from 'vitest'
import {
  PASS_REFUSALS_MAX,
  PASS_RENEWAL_RETRY_MS,
} from '../../../protocol/core/reconnecting-socket/reconnecting-socket.ts'
import {
  CLOSE_CODE_BASE,
  REFUSAL,
  type RefusalCode,
} from '../../../protocol/core/wire/frame-registry.ts'
import { START_MS } from '../../core/reconnecting-socket/fake-edge.ts'
import { member, Scenario } from './fake-room.ts'

const NEVER = Number.POSITIVE_INFINITY
const codeOf = (refusal: RefusalCode) => CLOSE_CODE_BASE + REFUSAL[refusal]

function awaiting(): Scenario {
  const scenario = new Scenario()
  scenario.passes = 'awaited'
  return scenario.starts()
}

describe('a pass', () => {
  it('is requested before the socket opens, and sent with it', () => {
    const scenario = awaiting()
    expect([scenario.passesWanted, scenario.opened, scenario.machine.state]).toEqual([
      1,
      [],
      'admitting',
    ])
    scenario.after(20_000)
    expect([scenario.passesWanted, scenario.opened]).toEqual([1, []])
    scenario.dispatch({ kind: 'pass', pass: 'mine', renewAtMs: NEVER }).welcomes(member(1))
    expect([scenario.shown, scenario.events]).toEqual([['mine'], ['arrived 1.1', 'entered']])
  })

  it('that takes longer than the join timeout to obtain makes the first join fail', () => {
    const scenario = awaiting().after(30_000)
    expect(scenario.events).toEqual(['ended unreachable'])
    scenario.dispatch({ kind: 'pass', pass: 'late', renewAtMs: NEVER })
    expect([scenario.opened, scenario.machine.wakeAtMs]).toEqual([[], undefined])
  })

  it('is requested again after a failure, unless the failure is final', () => {
    const scenario = awaiting().dispatch({ kind: 'noPass', isPermanent: false })
    expect([scenario.events, scenario.machine.state]).toEqual([['interrupted'], 'waiting'])
    scenario.after(1_000)
    expect(scenario.passesWanted).toBe(2)
    scenario.dispatch({ kind: 'noPass', isPermanent: true })
    expect(scenario.events).toEqual(['interrupted', 'ended no-pass'])
  })

  it('is ignored if it arrives late', () => {
    const scenario = new Scenario().starts().welcomes()
    scenario.dispatch({ kind: 'pass', pass: 'another', renewAtMs: NEVER })
    scenario.dispatch({ kind: 'noPass', isPermanent: true })
    expect([scenario.opened.length, scenario.machine.state]).toEqual([1, 'joined'])
  })

  it('is requested for each connection attempt, because the previous pass may have expired', () => {
    const scenario = new Scenario().starts().welcomes().closes().after(1_000)
    expect(scenario.shown).toEqual(['pass 1', 'pass 2'])
  })

  it.each(['pass-expired', 'pass-forged'] as const)(
    'is requested again after the refusal %s',
    (refusal) => {
      const scenario = new Scenario().starts().closes(codeOf(refusal)).after(1_000)
      expect([scenario.events, scenario.shown]).toEqual([
        ['passRefused pass 1'],
        ['pass 1', 'pass 2'],
      ])
      scenario.welcomes()
      expect(scenario.machine.state).toBe('joined')
    },
  )

  it.each([
    ['stop a client that has never joined', false, 'ended'],
    ['do not stop a client that the edge has accepted before', true, 'connecting'],
  ])('repeated refusals %s', (_, hasJoined, state) => {
    const scenario = new Scenario().starts()
    const closes = (code?: number) => {
      scenario.closes(code)
      while (scenario.machine.state === 'waiting') {
        scenario.after(100)
      }
    }

    if (hasJoined) {
      scenario.welcomes()
      closes()
    }

    for (let i = 0; i < PASS_REFUSALS_MAX; i++) {
      closes(codeOf('pass-forged'))
    }

    expect(scenario.machine.state).toBe('connecting')
    closes(codeOf('pass-forged'))
    expect([scenario.machine.state, scenario.events.includes('ended pass-refused')]).toEqual([
      state,
      !hasJoined,
    ])
  })

  it.each(['pass-foreign', 'pass-malformed', 'blacklisted'] as const)(
    'that is refused as %s stops the client',
    (refusal) => {
      const scenario = new Scenario().starts().closes(codeOf(refusal))
      expect(scenario.events).toEqual([`ended ${refusal}`])
    },
  )

  it('stays valid if the edge is misconfigured, and the client tries again', () => {
    const scenario = new Scenario().starts().closes(codeOf('misconfigured')).after(1_000)
    expect([scenario.events, scenario.opened.length]).toEqual([['interrupted'], 2])
  })

  it('does not delay leaving while it is being requested', () => {
    const scenario = awaiting().dispatch({ kind: 'leave' })
    expect([scenario.events, scenario.closed]).toEqual([['ended left'], []])
  })
})

describe('the next pass', () => {
  const renewing = (afterMs: number) => {
    const scenario = new Scenario()
    scenario.renewAtMs = START_MS + afterMs
    return scenario.starts().welcomes()
  }

  it('is requested when renewal is due, and is requested again only if the response is late', () => {
    const scenario = renewing(60_000).after(59_999)
    expect(scenario.sent('passWanted')).toEqual([])
    scenario.after(1)
    expect(scenario.sent('passWanted').length).toBe(1)
    scenario.after(PASS_RENEWAL_RETRY_MS - 1)
    expect(scenario.sent('passWanted').length).toBe(1)
    scenario.after(1)
    expect(scenario.sent('passWanted').length).toBe(2)
  })

  it('is passed to the host, and is itself renewed when that is due', () => {
    const scenario = renewing(60_000).after(60_000).says({ kind: 'pass', pass: 'next' })
    expect(scenario.events).toEqual(['entered', 'passRenewed next'])
    scenario
      .dispatch({ kind: 'pass', pass: 'next', renewAtMs: scenario.nowMs + 500_000 })
      .after(499_999)
    expect(scenario.sent('passWanted').length).toBe(1)
    scenario.after(1)
    expect(scenario.sent('passWanted').length).toBe(2)
  })

  it('is not requested if another room has already provided it', () => {
    const scenario = renewing(60_000).after(50_000)
    scenario.dispatch({ kind: 'pass', pass: 'next', renewAtMs: NEVER }).after(600_000)
    expect(scenario.sent('passWanted')).toEqual([])
  })

  it('is not requested while the client has no socket, and is requested again after a refusal', () => {
    const scenario = renewing(60_000)
    scenario.passes = 'awaited'
    scenario.closes().after(100_000)
    expect([scenario.machine.state, scenario.sent('passWanted')]).toEqual(['admitting', []])
    scenario
      .dispatch({ kind: 'pass', pass: 'old', renewAtMs: scenario.nowMs })
      .welcomes()
      .after(10_000)
    scenario.says({ kind: 'refusal', code: 'misconfigured', refusedType: 0x18, retryAfterMs: 0 })
    expect([scenario.machine.state, scenario.sent('passWanted').length]).toEqual(['joined', 1])
    scenario.after(PASS_RENEWAL_RETRY_MS)
    expect(scenario.sent('passWanted').length).toBe(2)
  })
})
