// Tests when the key exchange machine starts a handshake, on which path, and in which role. The
// tests supply the results of its tasks.

import { describe, expect, it } from 'vitest'
import { MachineDriver } from './machine-driver.ts'

describe('dialling', () => {
  it('starts once a session is wanted and a relay path is up, in either order', () => {
    const driver = new MachineDriver()
    expect(driver.requestKeys()).toEqual([])
    expect(driver.up(5, 'direct')).toEqual([])
    expect(driver.up(1)).toEqual(['dial 1 on 1'])
    expect(driver.up(2)).toEqual([])
    const other = new MachineDriver()
    expect(other.up(1)).toEqual([])
    expect(other.machine.wakeAtMs).toBeUndefined()
    expect(other.requestKeys()).toEqual(['dial 1 on 1'])
    expect(other.machine.isBusy).toBe(true)
  })

  it('resends M1 with a delay that doubles from 1 second up to 8 seconds', () => {
    const driver = new MachineDriver()
    driver.up(1)
    driver.requestKeys()
    expect(driver.after(60_000)).toEqual([])
    expect(driver.taskSends(1, 'm1')).toEqual(['say m1 on 1'])
    expect(driver.after(31_500)).toEqual([1, 3, 7, 15, 23, 31].map((at) => `${at}: say m1 on 1`))
    expect(driver.overdueCount).toBe(6)
  })

  it('tries the next shared room after seven seconds without a response', () => {
    const driver = new MachineDriver()
    for (const way of [1, 2, 3]) {
      driver.up(way)
    }

    driver.up(4, 'direct')
    expect(driver.requestKeys()).toEqual(['dial 1 on 3'])

    for (const [task, way] of [2, 1, 3, 2].entries()) {
      driver.taskSends(task + 1, 'm1')
      expect(driver.after(7_000).slice(2)).toEqual([
        `7: end ${task + 1}`,
        `7: dial ${task + 2} on ${way}`,
      ])
    }
  })

  it('establishes a session, and sends the first record right after M3', () => {
    const driver = new MachineDriver()
    driver.up(1)
    driver.requestKeys()
    driver.taskSends(1, 'm1')
    expect(driver.onMessage(1, 'm2')).toEqual(['feed 1 m2'])
    expect(driver.established(1, 'initiator', 'm3')).toEqual([
      'say m3 on 1',
      'attach 1 as number 0 of 1',
      'open 1 first',
    ])

    expect(driver.machine.isBusy).toBe(false)
    expect(driver.after(60_000)).toEqual([])
    expect(driver.requestKeys()).toEqual([])
  })

  it('resends M3 for each repeated M2 until a record arrives', () => {
    const driver = new MachineDriver()
    driver.up(1)
    driver.requestKeys()
    driver.established(1, 'initiator', 'm3')
    expect(driver.onMessage(1, 'm2')).toEqual(['feed 1 m2'])
    expect(
      driver.result(1, { kind: 'resendReply', reply: new TextEncoder().encode('m3') }),
    ).toEqual(['say m3 on 1'])
    expect(driver.dispatch({ kind: 'firstRecord', sessionId: 1, pathId: 1 })).toEqual(['end 1'])
    expect(driver.onMessage(1, 'm2')).toEqual(['drop unexpected'])
  })

  it('continues after a forged answer, or an answer from another peer', () => {
    const driver = new MachineDriver()
    driver.up(1)
    driver.requestKeys()
    driver.taskSends(1, 'm1')
    driver.onMessage(1, 'm2')
    expect(driver.taskDrops(1, 'wrong-peer')).toEqual(['drop wrong-peer'])
    expect(driver.onMessage(2, 'm2')).toEqual(['drop unexpected'])
    expect(driver.after(1_000)).toEqual(['1: say m1 on 1'])
    expect(driver.established(1, 'initiator', 'm3')).toContain('attach 1 as number 0 of 1')
  })

  it('moves to another room if the current room closes, and stops if no handshake is possible', () => {
    const driver = new MachineDriver()
    driver.up(1)
    driver.up(2)
    expect(driver.requestKeys()).toEqual(['dial 1 on 2'])
    expect(driver.down(2)).toEqual(['end 1', 'dial 2 on 1'])
    expect(driver.down(1)).toEqual(['end 2'])
    expect(driver.up(3)).toEqual(['dial 3 on 3'])
    expect(driver.result(3, { kind: 'failed' })).toEqual(['end 3'])
    expect(driver.after(60_000)).toEqual([])
    expect(driver.requestKeys()).toEqual(['dial 4 on 3'])
  })
})

describe('answering', () => {
  it('resends M2 after 1 and 3 seconds, and gives up after 7', () => {
    const driver = new MachineDriver()
    driver.up(1)
    expect(driver.onMessage(1, 'm1')).toEqual(['answer 1 on 1', 'feed 1 m1'])
    expect(driver.taskSends(1, 'm2')).toEqual(['say m2 on 1'])
    expect(driver.after(60_000)).toEqual(['1: say m2 on 1', '3: say m2 on 1', '7: end 1'])
    expect(driver.machine.isBusy).toBe(false)
  })

  it('feeds a repeated M1 to the same task, and starts a new task for a different M1', () => {
    const driver = new MachineDriver()
    driver.up(1)
    driver.onMessage(1, 'm1')
    expect(driver.onMessage(1, 'm1')).toEqual(['feed 1 m1'])
    expect(driver.onMessage(1, 'm1', 'another')).toEqual([
      'end 1',
      'answer 2 on 1',
      'feed 2 another',
    ])
  })

  it('completes on M3, and then waits for the peer’s first record', () => {
    const driver = new MachineDriver()
    driver.up(1)
    driver.onMessage(1, 'm1')
    driver.taskSends(1, 'm2')
    expect(driver.onMessage(1, 'm3')).toEqual(['feed 1 m3'])
    expect(driver.established(1, 'responder')).toEqual([
      'end 1',
      'attach 1 as number 0 of 1',
      'open 1',
    ])
  })

  it('continues after a forged M3', () => {
    const driver = new MachineDriver()
    driver.up(1)
    driver.onMessage(1, 'm1')
    driver.taskSends(1, 'm2')
    expect(driver.taskDrops(1, 'unopened')).toEqual(['drop unopened'])
    expect(driver.taskDrops(1, 'wrong-peer')).toEqual(['drop wrong-peer'])
    expect(driver.established(1, 'responder')).toContain('attach 1 as number 0 of 1')
  })

  it('ends immediately if M1 is invalid or cannot be answered', () => {
    const driver = new MachineDriver()
    driver.up(1)
    driver.requestKeys()
    driver.result(1, { kind: 'failed' })
    driver.onMessage(1, 'm1')
    expect(driver.taskDrops(2, 'not-a-key')).toEqual(['drop not-a-key', 'end 2'])
    driver.onMessage(1, 'm1', 'again')
    expect(driver.result(3, { kind: 'failed' })).toEqual(['end 3'])
    expect(driver.machine.isBusy).toBe(false)
    expect(driver.requestKeys()).toEqual(['dial 4 on 1'])
  })

  it('answers only over a relay, because a direct connection does not identify the room session', () => {
    const driver = new MachineDriver()
    driver.up(1)
    driver.up(2, 'direct')
    expect(driver.onMessage(2, 'm1')).toEqual(['drop unexpected'])
    expect(driver.onMessage(9, 'm1')).toEqual(['drop unexpected'])
  })
})

describe('when both peers dial at once', () => {
  const dialled = (ours: boolean) => {
    const driver = new MachineDriver(ours)
    driver.up(1)
    driver.requestKeys()
    driver.taskSends(1, 'm1')

    return driver
  }

  it('the handshake that was started by the peer with the smaller id wins', () => {
    expect(dialled(true).onMessage(1, 'm1', 'theirs')).toEqual([])
    expect(dialled(false).onMessage(1, 'm1', 'theirs')).toEqual([
      'end 1',
      'answer 2 on 1',
      'feed 2 theirs',
    ])
  })

  describe('after the peer with the smaller id has sent M1 three times without a response', () => {
    const stale = () => {
      const driver = dialled(true)
      driver.after(2_999)
      expect(driver.onMessage(1, 'm1', 'theirs')).toEqual([])
      driver.after(1)
      expect(driver.onMessage(1, 'm1', 'theirs')).toEqual(['answer 2 on 1', 'feed 2 theirs'])
      driver.taskSends(2, 'm2')

      return driver
    }

    it('the peer’s handshake wins if the peer does not receive ours', () => {
      const driver = stale()
      expect(driver.onMessage(1, 'm3')).toEqual(['feed 2 m3'])
      expect(driver.established(2, 'responder').slice(0, 3)).toEqual([
        'end 2',
        'end 1',
        'attach 1 as number 0 of 2',
      ])
    })

    it('our handshake wins if the peer answers it late', () => {
      const driver = stale()
      expect(driver.onMessage(1, 'm2', 'to ours')).toEqual(['feed 1 to ours'])
      expect(driver.established(1, 'initiator', 'm3').slice(0, 3)).toEqual([
        'say m3 on 1',
        'end 2',
        'attach 1 as number 0 of 1',
      ])
    })
  })

  it('we dial again if the peer’s handshake turns out to be invalid', () => {
    const driver = dialled(false)
    driver.onMessage(1, 'm1', 'forged')
    expect(driver.taskDrops(2, 'not-a-key')).toEqual(['drop not-a-key', 'end 2', 'dial 3 on 1'])
  })
})

describe('when peers share two rooms, the key exchange', () => {
  const inTwoRooms = (wins: boolean) => {
    const driver = new MachineDriver(wins)
    driver.up(1)
    driver.onMessage(1, 'm1', 'with the first join')
    driver.taskSends(1, 'm2')
    driver.up(2)

    return driver
  }

  it('finishes the first handshake even though the second join also carried a hello', () => {
    const driver = inTwoRooms(true)
    expect(driver.onMessage(2, 'm1', 'with the second join')).toEqual([
      'answer 2 on 2',
      'feed 2 with the second join',
    ])
    expect(driver.onMessage(1, 'm3')).toEqual(['feed 1 m3'])
  })

  it('lets only the tie-break winner dial when both sides have merely responded to each other’s hello', () => {
    expect(inTwoRooms(true).requestKeys()).toEqual(['dial 2 on 2'])
    expect(inTwoRooms(false).requestKeys()).toEqual([])
  })

  it('switches the peer that loses the tie-break to the winner’s keys if both handshakes finish at once', () => {
    const driver = new MachineDriver(false)
    driver.up(1)
    driver.requestKeys()
    driver.up(2)
    driver.onMessage(2, 'm1')
    driver.taskSends(2, 'm2')
    driver.established(1, 'initiator', 'm3')
    expect(driver.onMessage(2, 'm3')).toEqual(['feed 2 m3'])
    expect(driver.established(2, 'responder')).toContain('retire 1')
  })
})
