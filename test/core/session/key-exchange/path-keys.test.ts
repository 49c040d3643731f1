// Tests how a session is extended to additional paths, and when a new session replaces it. The
// tests supply the results of the machine’s tasks.

import { describe, expect, it } from 'vitest'
import { SESSION_LIFE_MS } from '../../../../protocol/core/session/key-exchange/machine.ts'
import { Script } from './machine-driver.ts'

describe('additional paths', () => {
  it('the initiator sends a join for a new path, and resends it after 1 and 3 seconds', () => {
    const script = Script.with('initiator')
    expect(script.up(2, 'webrtc')).toEqual(['join 2 on 2'])
    expect(script.says(2, 'join')).toEqual(['say join on 2'])
    expect(script.after(3_000)).toEqual(['1: say join on 2', '3: say join on 2'])
    expect(script.hears(2, 'accept')).toEqual(['feed 2 accept'])
    expect(script.joined(2, 4)).toEqual(['end 2', 'attach 2 as number 4 of 1', 'open 2 first'])
  })

  it('sends no empty record after it has joined a relay path', () => {
    const script = Script.with('initiator')
    script.give({ kind: 'pathDown', path: 1 })
    script.up(2)
    script.says(2, 'join')
    script.hears(2, 'accept')

    expect(script.joined(2, 4).at(-1)).toBe('open 2')
  })

  it('the responder never starts a join, and sends on a new path only after it has received a record on that path', () => {
    const script = Script.with('responder')
    expect(script.up(2, 'webrtc')).toEqual([])
    expect(script.hears(2, 'join')).toEqual(['accept 2 on 2', 'feed 2 join'])
    expect(script.joined(2, 4, 'accept')).toEqual([
      'end 2',
      'say accept on 2',
      'attach 2 as number 4 of 1',
    ])

    expect(script.give({ kind: 'received', session: 1, path: 2 })).toEqual(['open 2'])
    expect(script.give({ kind: 'received', session: 1, path: 2 })).toEqual([])
  })

  it('a direct path is abandoned if its join is not accepted', () => {
    const script = Script.with('initiator')
    script.up(2, 'webrtc')
    script.says(2, 'join')
    expect(script.after(20_000)).toEqual([
      '1: say join on 2',
      '3: say join on 2',
      '7: end 2',
      '7: giveUp 2',
    ])

    expect(script.hears(2, 'accept')).toEqual(['drop unexpected'])
    expect(script.wants()).toEqual([])
  })

  it('the initiator joins a relay path if it has no other path, and starts a new handshake if the join fails', () => {
    const script = Script.with('initiator')
    expect(script.up(2)).toEqual([])
    expect(script.down(1)).toEqual(['end 1', 'join 2 on 2'].slice(1))
    script.says(2, 'join')
    expect(script.after(20_000)).toEqual([
      '1: say join on 2',
      '3: say join on 2',
      '7: end 2',
      '7: dial 3 on 2',
      '7: join 4 on 2',
    ])
  })

  it('all paths move to a new session, and pending joins of the old session end', () => {
    const script = Script.with('initiator')
    script.up(2, 'webrtc')
    script.joined(2, 2)
    script.up(3, 'webrtc')
    script.says(3, 'join')
    script.give({ kind: 'unanswered' })
    expect(script.established(4, 'initiator', 'm3')).toEqual([
      'say m3 on 1',
      'retire 1',
      'detach 1',
      'detach 2',
      'end 3',
      'attach 1 as number 0 of 4',
      'open 1 first',
      'join 5 on 3',
      'join 6 on 2',
    ])
  })

  it('a late acceptance does not attach a path to a newer session', () => {
    const script = Script.with('responder')
    script.up(2, 'webrtc')
    script.hears(2, 'join')
    script.hears(1, 'm1')
    expect(script.established(3, 'responder')).toContain('end 2')
    expect(script.joined(2, 4, 'accept')).toEqual([])
    expect(script.give({ kind: 'received', session: 3, path: 2 })).toEqual([])
    expect(script.machine.isBusy).toBe(false)
  })

  it('a path that closes before its acceptance is ready leaves no task behind', () => {
    const script = Script.with('responder')
    script.up(2, 'webrtc')
    script.hears(2, 'join')
    expect(script.machine.isBusy).toBe(true)
    expect(script.down(2)).toEqual(['end 2'])
    expect(script.machine.isBusy).toBe(false)
    expect(script.joined(2, 4, 'accept')).toEqual([])
  })

  it('a direct path is abandoned exactly once when an ordered channel on it breaks', () => {
    const script = Script.with('initiator')
    script.up(2, 'webrtc')
    script.joined(2, 2)
    expect(script.give({ kind: 'broken', path: 2 })).toEqual(['detach 2', 'giveUp 2'])
    expect(script.give({ kind: 'broken', path: 2 })).toEqual([])
    expect(script.down(2)).toEqual([])
  })
})

describe('session renewal', () => {
  it('the initiator renews a session after one day', () => {
    const script = Script.with('initiator')
    expect(script.after(SESSION_LIFE_MS - 1)).toEqual([])
    expect(script.after(1)).toEqual(['0.001: dial 2 on 1'])
    expect(Script.with('responder').after(2 * SESSION_LIFE_MS)).toEqual([])
  })

  it('a renewal that is due while no relay is available happens once a relay is back', () => {
    const script = Script.with('initiator')
    script.down(1)
    expect(script.after(2 * SESSION_LIFE_MS)).toEqual([])
    expect(script.up(2)).toEqual(['join 2 on 2'])
    expect(script.after(0)).toEqual(['0: dial 3 on 2'])
  })

  it('a session is renewed when messages go unanswered, and stays in use until the renewal completes', () => {
    const script = Script.with('responder')
    expect(script.give({ kind: 'unanswered' })).toEqual(['dial 2 on 1'])
    expect(script.give({ kind: 'unanswered' })).toEqual([])
    expect(new Script().give({ kind: 'unanswered' })).toEqual([])
  })

  it('a slow peer causes at most one renewal in 30 s, unless the new session has never worked', () => {
    const script = Script.with('responder')
    script.give({ kind: 'unanswered' })
    script.established(2, 'initiator', 'm3')
    script.after(8_000)
    expect(script.give({ kind: 'unanswered' })).toEqual(['dial 3 on 1'])
    script.established(3, 'initiator', 'm3')
    script.give({ kind: 'received', session: 3, path: 1 })
    script.after(29_000)
    expect(script.give({ kind: 'unanswered' })).toEqual([])
    script.after(1_000)
    expect(script.give({ kind: 'unanswered' })).toEqual(['dial 4 on 1'])
  })

  it('a responder with messages to send renews the session if no join arrives for three seconds', () => {
    const script = Script.with('responder')
    script.down(1)
    script.up(2)
    expect(script.after(60_000)).toEqual([])
    expect(script.wants()).toEqual([])
    expect(script.after(60_000)).toEqual(['3: dial 2 on 2'])
  })

  it('a session is not renewed by the responder if a join arrives in time', () => {
    const script = Script.with('responder')
    script.down(1)
    script.up(2)
    script.wants()
    script.after(2_000)
    script.hears(2, 'join')
    expect(script.joined(2, 2, 'accept')).toEqual([
      'end 2',
      'say accept on 2',
      'attach 2 as number 2 of 1',
      'open 2',
    ])

    expect(script.after(60_000)).toEqual([])
  })
})
