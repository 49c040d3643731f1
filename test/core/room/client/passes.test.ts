// Tests how the room client handles passes. The client opens a socket only with a pass, requests a
// new pass if one is refused, and renews the pass before it expires.

import { describe, expect, it } from 'vitest'
import {
  PASS_REFUSALS_MAX,
  PASS_RENEWAL_RETRY_MS,
} from '../../../../protocol/core/reconnecting-socket/reconnecting-socket.ts'
import {
  CLOSE_CODE_BASE,
  REFUSAL,
  type RefusalCode,
} from '../../../../protocol/core/wire/frame-registry.ts'
import { START_MS } from '../../reconnecting-socket/fake-edge.ts'
import { member, Scene } from './fake-room.ts'

const NEVER = Number.POSITIVE_INFINITY
const codeOf = (refusal: RefusalCode) => CLOSE_CODE_BASE + REFUSAL[refusal]

function awaiting(): Scene {
  const scene = new Scene()
  scene.passes = 'awaited'
  return scene.starts()
}

describe('a pass', () => {
  it('is requested before the socket opens, and sent with it', () => {
    const scene = awaiting()
    expect([scene.passesWanted, scene.opened, scene.machine.state]).toEqual([1, [], 'admitting'])
    scene.after(20_000)
    expect([scene.passesWanted, scene.opened]).toEqual([1, []])
    scene.give({ kind: 'pass', pass: 'mine', renewAtMs: NEVER }).welcomes(member(1))
    expect([scene.shown, scene.told]).toEqual([['mine'], ['arrived 1.1', 'entered']])
  })

  it('that takes longer than the join timeout to obtain makes the first join fail', () => {
    const scene = awaiting().after(30_000)
    expect(scene.told).toEqual(['ended unreachable'])
    scene.give({ kind: 'pass', pass: 'late', renewAtMs: NEVER })
    expect([scene.opened, scene.machine.wakeAtMs]).toEqual([[], undefined])
  })

  it('is requested again after a failure, unless the failure is final', () => {
    const scene = awaiting().give({ kind: 'noPass', isPermanent: false })
    expect([scene.told, scene.machine.state]).toEqual([['interrupted'], 'waiting'])
    scene.after(1_000)
    expect(scene.passesWanted).toBe(2)
    scene.give({ kind: 'noPass', isPermanent: true })
    expect(scene.told).toEqual(['interrupted', 'ended no-pass'])
  })

  it('is ignored if it arrives late', () => {
    const scene = new Scene().starts().welcomes()
    scene.give({ kind: 'pass', pass: 'another', renewAtMs: NEVER })
    scene.give({ kind: 'noPass', isPermanent: true })
    expect([scene.opened.length, scene.machine.state]).toEqual([1, 'joined'])
  })

  it('is requested for each connection attempt, because the previous pass may have expired', () => {
    const scene = new Scene().starts().welcomes().closes().after(1_000)
    expect(scene.shown).toEqual(['pass 1', 'pass 2'])
  })

  it.each(['pass-expired', 'pass-forged'] as const)(
    'is requested again after the refusal %s',
    (refusal) => {
      const scene = new Scene().starts().closes(codeOf(refusal)).after(1_000)
      expect([scene.told, scene.shown]).toEqual([['passRefused pass 1'], ['pass 1', 'pass 2']])
      scene.welcomes()
      expect(scene.machine.state).toBe('joined')
    },
  )

  it.each([
    ['stop a client that has never joined', false, 'ended'],
    ['do not stop a client that the edge has accepted before', true, 'connecting'],
  ])('repeated refusals %s', (_, hasJoined, state) => {
    const scene = new Scene().starts()
    const closes = (code?: number) => {
      scene.closes(code)
      while (scene.machine.state === 'waiting') {
        scene.after(100)
      }
    }

    if (hasJoined) {
      scene.welcomes()
      closes()
    }

    for (let i = 0; i < PASS_REFUSALS_MAX; i++) {
      closes(codeOf('pass-forged'))
    }

    expect(scene.machine.state).toBe('connecting')
    closes(codeOf('pass-forged'))
    expect([scene.machine.state, scene.told.includes('ended pass-refused')]).toEqual([
      state,
      !hasJoined,
    ])
  })

  it.each(['pass-foreign', 'pass-malformed', 'blacklisted'] as const)(
    'that is refused as %s stops the client',
    (refusal) => {
      const scene = new Scene().starts().closes(codeOf(refusal))
      expect(scene.told).toEqual([`ended ${refusal}`])
    },
  )

  it('stays valid if the edge is misconfigured, and the client tries again', () => {
    const scene = new Scene().starts().closes(codeOf('misconfigured')).after(1_000)
    expect([scene.told, scene.opened.length]).toEqual([['interrupted'], 2])
  })

  it('does not delay leaving while it is being requested', () => {
    const scene = awaiting().give({ kind: 'leave' })
    expect([scene.told, scene.closed]).toEqual([['ended left'], []])
  })
})

describe('the next pass', () => {
  const renewing = (afterMs: number) => {
    const scene = new Scene()
    scene.renewAtMs = START_MS + afterMs
    return scene.starts().welcomes()
  }

  it('is requested when renewal is due, and is requested again only if the response is late', () => {
    const scene = renewing(60_000).after(59_999)
    expect(scene.sent('passWanted')).toEqual([])
    scene.after(1)
    expect(scene.sent('passWanted').length).toBe(1)
    scene.after(PASS_RENEWAL_RETRY_MS - 1)
    expect(scene.sent('passWanted').length).toBe(1)
    scene.after(1)
    expect(scene.sent('passWanted').length).toBe(2)
  })

  it('is passed to the host, and is itself renewed when that is due', () => {
    const scene = renewing(60_000).after(60_000).says({ kind: 'pass', pass: 'next' })
    expect(scene.told).toEqual(['entered', 'passRenewed next'])
    scene.give({ kind: 'pass', pass: 'next', renewAtMs: scene.nowMs + 500_000 }).after(499_999)
    expect(scene.sent('passWanted').length).toBe(1)
    scene.after(1)
    expect(scene.sent('passWanted').length).toBe(2)
  })

  it('is not requested if another room has already provided it', () => {
    const scene = renewing(60_000).after(50_000)
    scene.give({ kind: 'pass', pass: 'next', renewAtMs: NEVER }).after(600_000)
    expect(scene.sent('passWanted')).toEqual([])
  })

  it('is not requested while the client has no socket, and is requested again after a refusal', () => {
    const scene = renewing(60_000)
    scene.passes = 'awaited'
    scene.closes().after(100_000)
    expect([scene.machine.state, scene.sent('passWanted')]).toEqual(['admitting', []])
    scene.give({ kind: 'pass', pass: 'old', renewAtMs: scene.nowMs }).welcomes().after(10_000)
    scene.says({ kind: 'refusal', code: 'misconfigured', refusedType: 0x18, retryAfterMs: 0 })
    expect([scene.machine.state, scene.sent('passWanted').length]).toEqual(['joined', 1])
    scene.after(PASS_RENEWAL_RETRY_MS)
    expect(scene.sent('passWanted').length).toBe(2)
  })
})
