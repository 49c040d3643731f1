// Tests when the key exchange machine starts a handshake, on which path, and in which role. The
// tests supply the results of its tasks.

import { describe, expect, it } from 'vitest'
import { Script } from './machine-driver.ts'

describe('dialling', () => {
  it('starts once a session is wanted and a relay path is up, in either order', () => {
    const script = new Script()
    expect(script.wants()).toEqual([])
    expect(script.up(5, 'webrtc')).toEqual([])
    expect(script.up(1)).toEqual(['dial 1 on 1'])
    expect(script.up(2)).toEqual([])
    const other = new Script()
    expect(other.up(1)).toEqual([])
    expect(other.machine.wakeAtMs).toBeUndefined()
    expect(other.wants()).toEqual(['dial 1 on 1'])
    expect(other.machine.isBusy).toBe(true)
  })

  it('resends M1 with a delay that doubles from 1 second up to 8 seconds', () => {
    const script = new Script()
    script.up(1)
    script.wants()
    expect(script.after(60_000)).toEqual([])
    expect(script.says(1, 'm1')).toEqual(['say m1 on 1'])
    expect(script.after(31_500)).toEqual([1, 3, 7, 15, 23, 31].map((at) => `${at}: say m1 on 1`))
  })

  it('tries the next shared room after seven seconds without a response', () => {
    const script = new Script()
    for (const way of [1, 2, 3]) {
      script.up(way)
    }

    script.up(4, 'webrtc')
    expect(script.wants()).toEqual(['dial 1 on 3'])

    for (const [task, way] of [2, 1, 3, 2].entries()) {
      script.says(task + 1, 'm1')
      expect(script.after(7_000).slice(2)).toEqual([
        `7: end ${task + 1}`,
        `7: dial ${task + 2} on ${way}`,
      ])
    }
  })

  it('establishes a session, and sends the first record right after M3', () => {
    const script = new Script()
    script.up(1)
    script.wants()
    script.says(1, 'm1')
    expect(script.hears(1, 'm2')).toEqual(['feed 1 m2'])
    expect(script.established(1, 'initiator', 'm3')).toEqual([
      'say m3 on 1',
      'attach 1 as number 0 of 1',
      'open 1 first',
    ])

    expect(script.machine.isBusy).toBe(false)
    expect(script.after(60_000)).toEqual([])
    expect(script.wants()).toEqual([])
  })

  it('resends M3 for each repeated M2 until a record arrives', () => {
    const script = new Script()
    script.up(1)
    script.wants()
    script.established(1, 'initiator', 'm3')
    expect(script.hears(1, 'm2')).toEqual(['feed 1 m2'])
    expect(script.result(1, { kind: 'repeat', bytes: new TextEncoder().encode('m3') })).toEqual([
      'say m3 on 1',
    ])
    expect(script.give({ kind: 'received', session: 1, path: 1 })).toEqual(['end 1'])
    expect(script.hears(1, 'm2')).toEqual(['drop unexpected'])
  })

  it('continues after a forged answer, or an answer from another peer', () => {
    const script = new Script()
    script.up(1)
    script.wants()
    script.says(1, 'm1')
    script.hears(1, 'm2')
    expect(script.drops(1, 'wrong-peer')).toEqual(['drop wrong-peer'])
    expect(script.hears(2, 'm2')).toEqual(['drop unexpected'])
    expect(script.after(1_000)).toEqual(['1: say m1 on 1'])
    expect(script.established(1, 'initiator', 'm3')).toContain('attach 1 as number 0 of 1')
  })

  it('moves to another room if the current room closes, and stops if no handshake is possible', () => {
    const script = new Script()
    script.up(1)
    script.up(2)
    expect(script.wants()).toEqual(['dial 1 on 2'])
    expect(script.down(2)).toEqual(['end 1', 'dial 2 on 1'])
    expect(script.down(1)).toEqual(['end 2'])
    expect(script.up(3)).toEqual(['dial 3 on 3'])
    expect(script.result(3, { kind: 'impossible' })).toEqual(['end 3'])
    expect(script.after(60_000)).toEqual([])
    expect(script.wants()).toEqual(['dial 4 on 3'])
  })
})

describe('answering', () => {
  it('resends M2 after 1 and 3 seconds, and gives up after 7', () => {
    const script = new Script()
    script.up(1)
    expect(script.hears(1, 'm1')).toEqual(['answer 1 on 1', 'feed 1 m1'])
    expect(script.says(1, 'm2')).toEqual(['say m2 on 1'])
    expect(script.after(60_000)).toEqual(['1: say m2 on 1', '3: say m2 on 1', '7: end 1'])
    expect(script.machine.isBusy).toBe(false)
  })

  it('feeds a repeated M1 to the same task, and starts a new task for a different M1', () => {
    const script = new Script()
    script.up(1)
    script.hears(1, 'm1')
    expect(script.hears(1, 'm1')).toEqual(['feed 1 m1'])
    expect(script.hears(1, 'm1', 'another')).toEqual(['end 1', 'answer 2 on 1', 'feed 2 another'])
  })

  it('completes on M3, and then waits for the peer’s first record', () => {
    const script = new Script()
    script.up(1)
    script.hears(1, 'm1')
    script.says(1, 'm2')
    expect(script.hears(1, 'm3')).toEqual(['feed 1 m3'])
    expect(script.established(1, 'responder')).toEqual([
      'end 1',
      'attach 1 as number 0 of 1',
      'open 1',
    ])
  })

  it('continues after a forged M3', () => {
    const script = new Script()
    script.up(1)
    script.hears(1, 'm1')
    script.says(1, 'm2')
    expect(script.drops(1, 'unopened')).toEqual(['drop unopened'])
    expect(script.drops(1, 'wrong-peer')).toEqual(['drop wrong-peer'])
    expect(script.established(1, 'responder')).toContain('attach 1 as number 0 of 1')
  })

  it('ends immediately if M1 is invalid or cannot be answered', () => {
    const script = new Script()
    script.up(1)
    script.wants()
    script.result(1, { kind: 'impossible' })
    script.hears(1, 'm1')
    expect(script.drops(2, 'not-a-key')).toEqual(['drop not-a-key', 'end 2'])
    script.hears(1, 'm1', 'again')
    expect(script.result(3, { kind: 'impossible' })).toEqual(['end 3'])
    expect(script.machine.isBusy).toBe(false)
    expect(script.wants()).toEqual(['dial 4 on 1'])
  })

  it('answers only over a relay, because a direct connection does not identify the room session', () => {
    const script = new Script()
    script.up(1)
    script.up(2, 'webrtc')
    expect(script.hears(2, 'm1')).toEqual(['drop unexpected'])
    expect(script.hears(9, 'm1')).toEqual(['drop unexpected'])
  })
})

describe('when both peers dial at once', () => {
  const dialled = (ours: boolean) => {
    const script = new Script(ours)
    script.up(1)
    script.wants()
    script.says(1, 'm1')

    return script
  }

  it('the handshake that was started by the peer with the smaller id wins', () => {
    expect(dialled(true).hears(1, 'm1', 'theirs')).toEqual([])
    expect(dialled(false).hears(1, 'm1', 'theirs')).toEqual([
      'end 1',
      'answer 2 on 1',
      'feed 2 theirs',
    ])
  })

  describe('after the peer with the smaller id has sent M1 three times without a response', () => {
    const stale = () => {
      const script = dialled(true)
      script.after(2_999)
      expect(script.hears(1, 'm1', 'theirs')).toEqual([])
      script.after(1)
      expect(script.hears(1, 'm1', 'theirs')).toEqual(['answer 2 on 1', 'feed 2 theirs'])
      script.says(2, 'm2')

      return script
    }

    it('the peer’s handshake wins if the peer does not receive ours', () => {
      const script = stale()
      expect(script.hears(1, 'm3')).toEqual(['feed 2 m3'])
      expect(script.established(2, 'responder').slice(0, 3)).toEqual([
        'end 2',
        'end 1',
        'attach 1 as number 0 of 2',
      ])
    })

    it('our handshake wins if the peer answers it late', () => {
      const script = stale()
      expect(script.hears(1, 'm2', 'to ours')).toEqual(['feed 1 to ours'])
      expect(script.established(1, 'initiator', 'm3').slice(0, 3)).toEqual([
        'say m3 on 1',
        'end 2',
        'attach 1 as number 0 of 1',
      ])
    })
  })

  it('we dial again if the peer’s handshake turns out to be invalid', () => {
    const script = dialled(false)
    script.hears(1, 'm1', 'forged')
    expect(script.drops(2, 'not-a-key')).toEqual(['drop not-a-key', 'end 2', 'dial 3 on 1'])
  })
})

describe('when peers share two rooms, the key exchange', () => {
  const inTwoRooms = (wins: boolean) => {
    const script = new Script(wins)
    script.up(1)
    script.hears(1, 'm1', 'with the first join')
    script.says(1, 'm2')
    script.up(2)

    return script
  }

  it('finishes the first handshake even though the second join also carried a hello', () => {
    const script = inTwoRooms(true)
    expect(script.hears(2, 'm1', 'with the second join')).toEqual([
      'answer 2 on 2',
      'feed 2 with the second join',
    ])
    expect(script.hears(1, 'm3')).toEqual(['feed 1 m3'])
  })

  it('lets only the tie-break winner dial when both sides have merely responded to each other’s hello', () => {
    expect(inTwoRooms(true).wants()).toEqual(['dial 2 on 2'])
    expect(inTwoRooms(false).wants()).toEqual([])
  })

  it('switches the peer that loses the tie-break to the winner’s keys if both handshakes finish at once', () => {
    const script = new Script(false)
    script.up(1)
    script.wants()
    script.up(2)
    script.hears(2, 'm1')
    script.says(2, 'm2')
    script.established(1, 'initiator', 'm3')
    expect(script.hears(2, 'm3')).toEqual(['feed 2 m3'])
    expect(script.established(2, 'responder')).toContain('retire 1')
  })
})
