// Tests that handshakes in a large room wait for messages that may be queued, and still recover
// from messages that are lost.

import { expect, it } from 'vitest'
import { HandshakeLoad } from '../../../../protocol/core/session/key-exchange/handshake-load.ts'
import { MachineDriver } from './machine-driver.ts'

function inRoom(present: number) {
  const driver = new MachineDriver()
  const load = new HandshakeLoad({ presentCount: present })
  driver.dispatch({ kind: 'pathAdded', pathId: 1, via: 'relay', load })
  const dial = () => {
    driver.requestKeys()
    driver.taskSends(1, 'm1')
  }

  /** Lets time pass while our other handshakes keep advancing. */
  const busyFor = (seconds: number) =>
    Array.from({ length: seconds }).flatMap(() => {
      for (let step = 0; step < 20; step++) {
        load.recordProgress(driver.nowMs)
      }

      return driver.after(1_000)
    })

  return { driver, dial, busyFor }
}

it('repeats the M1 of a single handshake as quickly as in a small room', () => {
  const { driver, dial } = inRoom(1_000)
  dial()
  expect(driver.after(3_000)).toEqual(['1: say m1 on 1', '3: say m1 on 1'])
})

it('repeats M1 only once our other handshakes have stopped advancing', () => {
  const { driver, dial, busyFor } = inRoom(1_000)
  dial()
  expect(busyFor(20)).toEqual([])
  expect(driver.after(5_000)).toEqual(['4: say m1 on 1'])
})

it.each([
  [9, 1],
  [50, 20],
  [1_000, 60],
])('with %i members, repeats M1 after %i s even if we stay busy', (members, seconds) => {
  const { dial, busyFor } = inRoom(members)
  dial()
  expect(busyFor(seconds - 1)).toEqual([])
  expect(busyFor(1)).toEqual(['1: say m1 on 1'])
})

it('waits for a slow initiator, but answers a repeated M1 and eventually gives up', () => {
  const { driver } = inRoom(100)
  driver.onMessage(1, 'm1')
  driver.taskSends(1, 'm2')
  expect(driver.after(40_000)).toEqual([])
  driver.onMessage(1, 'm1')
  expect(driver.taskSends(1, 'm2')).toEqual(['say m2 on 1'])
  expect(driver.after(20_000)).toEqual(['5: say m2 on 1', '9: end 1'])
})

it('repeats M3 when a new session is unanswered, and starts over only once it cannot be queued', () => {
  const { driver, dial, busyFor } = inRoom(100)
  dial()
  driver.established(1, 'initiator', 'm3')
  busyFor(8)
  expect(driver.dispatch({ kind: 'unanswered' })).toEqual([])
  driver.after(8_000)
  expect(driver.dispatch({ kind: 'unanswered' })).toEqual(['say m3 on 1'])
  driver.after(30_000)
  expect(driver.dispatch({ kind: 'unanswered' })).toEqual(['dial 2 on 1'])
})

it('repeats an unconfirmed M3 once, even if the link sends nothing that could go unanswered', () => {
  const { driver, dial, busyFor } = inRoom(200)
  dial()
  driver.established(1, 'initiator', 'm3')
  expect(busyFor(12)).toEqual([])
  expect(driver.after(60_000)).toEqual(['8: say m3 on 1'])
})
