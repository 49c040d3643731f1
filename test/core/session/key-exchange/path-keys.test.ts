// Tests how a session is extended to additional paths, and when a new session replaces it. The
// tests supply the results of the machine’s tasks.

import { describe, expect, it } from 'vitest'
import { SESSION_LIFE_MS } from '../../../../protocol/core/session/key-exchange/machine.ts'
import { MachineDriver } from './machine-driver.ts'

describe('additional paths', () => {
  it('the initiator sends a join for a new path, and resends it after 1 and 3 seconds', () => {
    const driver = MachineDriver.with('initiator')
    expect(driver.up(2, 'direct')).toEqual(['join 2 on 2'])
    expect(driver.taskSends(2, 'join')).toEqual(['say join on 2'])
    expect(driver.after(3_000)).toEqual(['1: say join on 2', '3: say join on 2'])
    expect(driver.onMessage(2, 'accept')).toEqual(['feed 2 accept'])
    expect(driver.joined(2, 4)).toEqual(['end 2', 'attach 2 as number 4 of 1', 'open 2 first'])
  })

  it('sends no empty record after it has joined a relay path', () => {
    const driver = MachineDriver.with('initiator')
    driver.dispatch({ kind: 'pathRemoved', pathId: 1 })
    driver.up(2)
    driver.taskSends(2, 'join')
    driver.onMessage(2, 'accept')

    expect(driver.joined(2, 4).at(-1)).toBe('open 2')
  })

  it('the responder never starts a join, and sends on a new path only after it has received a record on that path', () => {
    const driver = MachineDriver.with('responder')
    expect(driver.up(2, 'direct')).toEqual([])
    expect(driver.onMessage(2, 'join')).toEqual(['accept 2 on 2', 'feed 2 join'])
    expect(driver.joined(2, 4, 'accept')).toEqual([
      'end 2',
      'say accept on 2',
      'attach 2 as number 4 of 1',
    ])

    expect(driver.dispatch({ kind: 'firstRecord', sessionId: 1, pathId: 2 })).toEqual(['open 2'])
    expect(driver.dispatch({ kind: 'firstRecord', sessionId: 1, pathId: 2 })).toEqual([])
  })

  it('a direct path is abandoned if its join is not accepted', () => {
    const driver = MachineDriver.with('initiator')
    driver.up(2, 'direct')
    driver.taskSends(2, 'join')
    expect(driver.after(20_000)).toEqual([
      '1: say join on 2',
      '3: say join on 2',
      '7: end 2',
      '7: giveUp 2',
    ])

    expect(driver.onMessage(2, 'accept')).toEqual(['drop unexpected'])
    expect(driver.requestKeys()).toEqual([])
  })

  it('the initiator joins a relay path if it has no other path, and starts a new handshake if the join fails', () => {
    const driver = MachineDriver.with('initiator')
    expect(driver.up(2)).toEqual([])
    expect(driver.down(1)).toEqual(['end 1', 'join 2 on 2'].slice(1))
    driver.taskSends(2, 'join')
    expect(driver.after(20_000)).toEqual([
      '1: say join on 2',
      '3: say join on 2',
      '7: end 2',
      '7: dial 3 on 2',
      '7: join 4 on 2',
    ])
  })

  it('all paths move to a new session, and pending joins of the old session end', () => {
    const driver = MachineDriver.with('initiator')
    driver.up(2, 'direct')
    driver.joined(2, 2)
    driver.up(3, 'direct')
    driver.taskSends(3, 'join')
    driver.dispatch({ kind: 'unanswered' })
    expect(driver.established(4, 'initiator', 'm3')).toEqual([
      'say m3 on 1',
      'retire 1',
      'end 3',
      'detach 1',
      'detach 2',
      'attach 1 as number 0 of 4',
      'open 1 first',
      'join 5 on 3',
      'join 6 on 2',
    ])
  })

  it('a late acceptance does not attach a path to a newer session', () => {
    const driver = MachineDriver.with('responder')
    driver.up(2, 'direct')
    driver.onMessage(2, 'join')
    driver.onMessage(1, 'm1')
    expect(driver.established(3, 'responder')).toContain('end 2')
    expect(driver.joined(2, 4, 'accept')).toEqual([])
    expect(driver.dispatch({ kind: 'firstRecord', sessionId: 3, pathId: 2 })).toEqual([])
    expect(driver.machine.isBusy).toBe(false)
  })

  it('a path that closes before its acceptance is ready leaves no task behind', () => {
    const driver = MachineDriver.with('responder')
    driver.up(2, 'direct')
    driver.onMessage(2, 'join')
    expect(driver.machine.isBusy).toBe(true)
    expect(driver.down(2)).toEqual(['end 2'])
    expect(driver.machine.isBusy).toBe(false)
    expect(driver.joined(2, 4, 'accept')).toEqual([])
  })

  it('a direct path is abandoned exactly once when an ordered channel on it breaks', () => {
    const driver = MachineDriver.with('initiator')
    driver.up(2, 'direct')
    driver.joined(2, 2)
    expect(driver.dispatch({ kind: 'pathBroken', pathId: 2 })).toEqual(['detach 2', 'giveUp 2'])
    expect(driver.dispatch({ kind: 'pathBroken', pathId: 2 })).toEqual([])
    expect(driver.down(2)).toEqual([])
  })
})

describe('session renewal', () => {
  it('the initiator renews a session after one day', () => {
    const driver = MachineDriver.with('initiator')
    expect(driver.after(SESSION_LIFE_MS - 1)).toEqual([])
    expect(driver.after(1)).toEqual(['0.001: dial 2 on 1'])
    expect(MachineDriver.with('responder').after(2 * SESSION_LIFE_MS)).toEqual([])
  })

  it('a renewal that is due while no relay is available happens once a relay is back', () => {
    const driver = MachineDriver.with('initiator')
    driver.down(1)
    expect(driver.after(2 * SESSION_LIFE_MS)).toEqual([])
    expect(driver.up(2)).toEqual(['join 2 on 2'])
    expect(driver.after(0)).toEqual(['0: dial 3 on 2'])
  })

  it('a session is renewed when messages go unanswered, and stays in use until the renewal completes', () => {
    const driver = MachineDriver.with('responder')
    expect(driver.dispatch({ kind: 'unanswered' })).toEqual(['dial 2 on 1'])
    expect(driver.dispatch({ kind: 'unanswered' })).toEqual([])
    expect(new MachineDriver().dispatch({ kind: 'unanswered' })).toEqual([])
  })

  it('a slow peer causes at most one renewal in 30 s, unless the new session has never worked', () => {
    const driver = MachineDriver.with('responder')
    driver.dispatch({ kind: 'unanswered' })
    driver.established(2, 'initiator', 'm3')
    driver.after(8_000)
    expect(driver.dispatch({ kind: 'unanswered' })).toEqual(['dial 3 on 1'])
    driver.established(3, 'initiator', 'm3')
    driver.dispatch({ kind: 'firstRecord', sessionId: 3, pathId: 1 })
    driver.after(29_000)
    expect(driver.dispatch({ kind: 'unanswered' })).toEqual([])
    driver.after(1_000)
    expect(driver.dispatch({ kind: 'unanswered' })).toEqual(['dial 4 on 1'])
  })

  it('a responder with messages to send renews the session if no join arrives for three seconds', () => {
    const driver = MachineDriver.with('responder')
    driver.down(1)
    driver.up(2)
    expect(driver.after(60_000)).toEqual([])
    expect(driver.requestKeys()).toEqual([])
    expect(driver.after(60_000)).toEqual(['3: dial 2 on 2'])
  })

  it('a session is not renewed by the responder if a join arrives in time', () => {
    const driver = MachineDriver.with('responder')
    driver.down(1)
    driver.up(2)
    driver.requestKeys()
    driver.after(2_000)
    driver.onMessage(2, 'join')
    expect(driver.joined(2, 2, 'accept')).toEqual([
      'end 2',
      'say accept on 2',
      'attach 2 as number 2 of 1',
      'open 2',
    ])

    expect(driver.after(60_000)).toEqual([])
  })
})
