// Tests the pass that authorizes a mailbox socket. The client replaces a refused pass, and renews a
// pass before it expires.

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
import { encode } from '../../../protocol/core/wire/frames.ts'
import { START_MS } from '../../core/reconnecting-socket/fake-edge.ts'
import { MailboxScenario } from './fake-mailbox.ts'

const codeOf = (refusal: RefusalCode) => CLOSE_CODE_BASE + REFUSAL[refusal]
const awaiting = () => {
  const scene = new MailboxScenario()
  scene.passes = 'awaited'
  return scene.starts()
}

describe('the pass of a mailbox client', () => {
  it('is awaited before the socket opens, however long that takes', () => {
    const scene = awaiting().after(3_600_000)
    expect([scene.passesWanted, scene.opened, scene.machine.state]).toEqual([1, [], 'admitting'])
    scene.dispatch({ kind: 'pass', pass: 'mine', renewAtMs: Number.POSITIVE_INFINITY }).isReady()
    expect([scene.shown, scene.events]).toEqual([['mine'], ['ready 3 50']])
  })

  it('is requested again after a temporary failure, but not after a permanent one', () => {
    const scene = awaiting().dispatch({ kind: 'noPass', isPermanent: false })
    expect([scene.events, scene.machine.state]).toEqual([['interrupted'], 'waiting'])
    scene.after(1_000)
    expect(scene.passesWanted).toBe(2)
    scene.dispatch({ kind: 'noPass', isPermanent: true })
    expect([scene.events, scene.machine.wakeAtMs]).toEqual([
      ['interrupted', 'ended no-pass'],
      undefined,
    ])
  })

  it.each(['pass-expired', 'pass-forged'] as const)(
    'is replaced after the refusal %s',
    (refusal) => {
      const scene = new MailboxScenario().starts().closes(codeOf(refusal)).after(1_000)
      expect(scene.events).toEqual(['passRefused pass 1'])
      expect([scene.shown, scene.isReady().machine.state]).toEqual([['pass 1', 'pass 2'], 'joined'])
    },
  )

  it.each([
    ['end a client that never connected', false, 'ended'],
    ['do not end a client that the edge accepted before', true, 'connecting'],
  ])('may be refused repeatedly, and these refusals %s', (_, wasReady, state) => {
    const scene = new MailboxScenario().starts()
    const refused = () => {
      scene.closes(codeOf('pass-forged'))
      while (scene.machine.state === 'waiting') {
        scene.after(100)
      }
    }

    if (wasReady) {
      scene.isReady().closes()
      while (scene.machine.state === 'waiting') {
        scene.after(100)
      }
    }

    for (let i = 0; i < PASS_REFUSALS_MAX; i++) {
      refused()
    }

    expect(scene.machine.state).toBe('connecting')
    refused()
    expect([scene.machine.state, scene.events.includes('ended pass-refused')]).toEqual([
      state,
      !wasReady,
    ])
  })
})

describe('a mailbox pass', () => {
  const renewing = () => {
    const scene = new MailboxScenario()
    scene.renewAtMs = START_MS + 60_000
    return scene.starts().isReady()
  }

  it('is renewed before it expires, and the renewal is retried if there is no response', () => {
    const scene = renewing().after(59_999)
    expect(scene.passWanted).toBe(0)
    scene.after(1)
    expect(scene.passWanted).toBe(1)
    scene.after(PASS_RENEWAL_RETRY_MS)
    expect(scene.passWanted).toBe(2)
    scene.sends(encode({ kind: 'pass', pass: 'next' }))
    expect(scene.events.at(-1)).toBe('passRenewed next')
    scene.dispatch({ kind: 'pass', pass: 'next', renewAtMs: scene.nowMs + 500_000 }).after(499_999)
    expect(scene.passWanted).toBe(2)
    scene.after(1)
    expect(scene.passWanted).toBe(3)
  })

  it('is not renewed while there is no socket', () => {
    const scene = renewing()
    scene.passes = 'awaited'
    scene.closes().after(100_000)
    expect([scene.machine.state, scene.passWanted]).toEqual(['admitting', 0])
  })
})
