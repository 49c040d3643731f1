// The transitions of the membership machine. test/sim/clients runs it inside whole clients, under
// random faults.

import { describe, expect, it, onTestFinished } from 'vitest'
import { DEPARTED_GRACE_MS, UNLISTED_WAIT_MS } from '../../../protocol/core/link/limits.ts'
import {
  JOIN_PATIENCE_MS,
  type MembershipEffect,
  type MembershipInput,
  MembershipMachine,
  PRESENCE_WAIT_MS,
} from '../../../protocol/rooms/membership/machine.ts'
import { sharedIntervalMs } from '../../../protocol/rooms/membership/pacing.ts'
import { MEMBERSHIP } from '../../core/resources.ts'
import { expectReleased } from '../../support/released.ts'

/** Records each effect as a short sentence. */
class Scenario {
  readonly #machine = new MembershipMachine<string>()
  #log: string[] = []
  #nowMs = 1_000_000

  constructor(...earlierMembers: string[]) {
    for (const member of earlierMembers) {
      this.arrive(member)
    }

    this.dispatch({ kind: 'entered' })

    onTestFinished(() => {
      this.after(600_000)
      expectReleased(this.#machine, MEMBERSHIP)
    })
  }

  dispatch(input: MembershipInput<string>): this {
    for (const each of [input, { kind: 'endOfTurn' } as const]) {
      this.#log.push(...this.#machine.receive(each, this.#nowMs).map(describeEffect))
    }

    return this
  }

  arrive(member: string): this {
    return this.dispatch({
      kind: 'arrived',
      member,
      peer: '',
      isReachable: true,
      hasPresence: true,
    })
  }

  presence(member: string, version: number, source: 'link' | 'edge' = 'link'): this {
    return this.dispatch({ kind: 'presence', member, version, presence: { version }, source })
  }

  changePresence(otherSenders = 0): this {
    return this.dispatch({ kind: 'ownPresenceChanged', otherSenders })
  }

  after(ms: number): this {
    const untilMs = this.#nowMs + ms
    for (
      let atMs = this.#machine.wakeAtMs;
      atMs !== undefined && atMs <= untilMs;
      atMs = this.#machine.wakeAtMs
    ) {
      this.#nowMs = Math.max(this.#nowMs, atMs)
      this.dispatch({ kind: 'wake' })
    }

    this.#nowMs = untilMs
    return this
  }

  /** Returns the effects since the last call. */
  take(): string[] {
    return this.#log.splice(0)
  }
}

function describeEffect(effect: MembershipEffect<string>): string {
  if ('state' in effect) {
    return `${effect.kind} ${effect.member} ${effect.state} ${JSON.stringify(effect.presence)}`
  }

  if (effect.kind === 'sendPresence') {
    return `${effect.as} to ${effect.member}`
  }

  if ('message' in effect) {
    return `${effect.kind} ${effect.message}`
  }

  return 'member' in effect ? `${effect.kind} ${effect.member}` : effect.kind
}

function alone(): Scenario {
  const scenario = new Scenario()
  scenario.take()
  return scenario
}

function withBob(): Scenario {
  const scenario = new Scenario('bob').presence('bob', 1)
  scenario.dispatch({ kind: 'presenceSettled', member: 'bob', isDelivered: true }).take()
  return scenario
}

function largeRoom(size: number): Scenario {
  const names = Array.from({ length: size - 1 }, (_, index) => `m${index}`)
  const scenario = new Scenario(...names)

  for (const name of names) {
    scenario.presence(name, 1, 'edge')
  }

  scenario.after(10_000).take()
  return scenario
}

describe('joining', () => {
  it('is ready when the earlier members are listed with their presence', () => {
    const scenario = new Scenario('bob')
    expect(scenario.take()).toEqual(['publishPresence', 'message to bob'])
    expect(scenario.presence('bob', 1).take()).toEqual([
      'join bob connected {"version":1}',
      'ready',
    ])
  })

  it('lists a frozen member with the presence from the roster, and does not wait long for it', () => {
    const scenario = new Scenario('bob').presence('bob', 1, 'edge')
    expect(scenario.take()).not.toContain('ready')
    expect(scenario.after(JOIN_PATIENCE_MS).take()).toEqual(['ready'])
  })

  it('waits longer for a member that is slow but answers', () => {
    const scenario = new Scenario('bob')
      .after(1_000)
      .dispatch({ kind: 'signOfLife', member: 'bob' })
    expect(scenario.after(1_000).take()).not.toContain('ready')
  })
})

describe('the events of a member', () => {
  it('begin with its presence, before its first message', () => {
    const scenario = alone().arrive('bob')
    scenario
      .dispatch({ kind: 'hold', member: 'bob', message: 'hello', bytes: 5 })
      .presence('bob', 1)
    expect(scenario.take()).toEqual([
      'message to bob',
      'join bob connected {"version":1}',
      'release hello',
    ])
  })

  it('reveal a member that listens without sending its presence', () => {
    expect(alone().arrive('eve').after(PRESENCE_WAIT_MS).take()).toContain('join eve connected {}')
  })

  it('reveal a member that leaves before it has been announced', () => {
    const scenario = alone()
      .arrive('eve')
      .dispatch({ kind: 'departed', member: 'eve', isDeliberate: false })
    expect(scenario.after(PRESENCE_WAIT_MS).take()).toEqual([
      'message to eve',
      'join eve connected {}',
      'leave eve',
      'linkDrained eve',
      'forgotten eve',
    ])
  })

  it.each([
    { stays: [8_000], sendsPresence: false, isListed: true },
    { stays: [8_000], sendsPresence: true, isListed: true },
    { stays: [2_000, 2_000, 2_000], sendsPresence: false, isListed: true },
    { stays: [300], sendsPresence: false, isListed: false },
  ])('begin at once if it has listened unlisted: %o', ({ stays, sendsPresence, isListed }) => {
    const scenario = alone()
    for (const [index, stayMs] of stays.entries()) {
      const member = `tab ${index}`
      scenario.arrive(member).after(stayMs)

      if (sendsPresence) {
        scenario.presence(member, 1)
      }

      scenario.dispatch({ kind: 'departed', member, isDeliberate: true })
    }

    expect(scenario.arrive('eve').take().includes('join eve connected {}')).toBe(isListed)
  })

  it('show a reconnect as two updates, after which it gets only our newest presence', () => {
    const scenario = withBob().dispatch({ kind: 'reachChanged', member: 'bob', isReachable: false })
    for (let change = 0; change < 10; change++) {
      scenario.changePresence().after(1_000)
    }

    scenario.dispatch({ kind: 'reachChanged', member: 'bob', isReachable: true })
    expect(scenario.take()).toEqual([
      'update bob reconnecting {"version":1}',
      'update bob connected {"version":1}',
      'message to bob',
    ])
  })

  it('never show an older presence, even after a leave and a join', () => {
    const scenario = withBob().presence('bob', 3).presence('bob', 2)
    expect(scenario.take()).toEqual(['update bob connected {"version":3}'])

    scenario.dispatch({ kind: 'departed', member: 'bob', isDeliberate: false }).arrive('bob').take()
    expect(scenario.presence('bob', 2, 'edge').presence('bob', 3, 'edge').take()).toEqual([
      'join bob connected {"version":3}',
    ])
  })

  it('end with its leave, although its last messages are still delivered', () => {
    const scenario = withBob().dispatch({ kind: 'departed', member: 'bob', isDeliberate: true })
    scenario.presence('bob', 2).dispatch({ kind: 'hold', member: 'bob', message: 'bye', bytes: 3 })
    expect(scenario.take()).toEqual(['leave bob', 'release bye'])
    expect(scenario.after(DEPARTED_GRACE_MS).take()).toEqual(['linkDrained bob', 'forgotten bob'])
  })

  it('are not ended by the grace period of its earlier stay', () => {
    const scenario = withBob().dispatch({ kind: 'departed', member: 'bob', isDeliberate: true })
    scenario.arrive('bob').presence('bob', 2).take()
    expect(scenario.after(2 * DEPARTED_GRACE_MS).take()).toEqual([])
  })
})

describe('the messages of an unknown sender', () => {
  it('are refused if it never appears in the roster', () => {
    const scenario = alone().dispatch({ kind: 'hold', member: 'eve', message: 'hello', bytes: 5 })
    expect(scenario.after(UNLISTED_WAIT_MS).take()).toEqual(['reject hello'])
  })

  it('wait while we are offline, because the next roster may list it', () => {
    const scenario = alone().dispatch({ kind: 'hold', member: 'bob', message: 'hello', bytes: 5 })
    scenario.dispatch({ kind: 'interrupted' }).after(3 * UNLISTED_WAIT_MS)
    expect(scenario.take()).toEqual([])
    expect(scenario.arrive('bob').take()).toContain('release hello')
  })
})

describe('our presence', () => {
  const publications = (scenario: Scenario) =>
    scenario.take().filter((each) => each === 'publishPresence')

  function moveAt20Hz(scenario: Scenario, otherSenders: number): Scenario {
    for (let moves = 0; moves < 200; moves++) {
      scenario.changePresence(otherSenders).after(50)
    }

    return scenario
  }

  it('rarely goes through the edge in a small room, but gets there in the end', () => {
    const scenario = moveAt20Hz(withBob(), 0)
    expect(publications(scenario)).toHaveLength(0)
    expect(publications(scenario.after(600_000))).toHaveLength(1)
  })

  it('goes through the edge at once if a link cannot deliver it', () => {
    const scenario = withBob().after(1_000).changePresence()
    scenario.dispatch({ kind: 'presenceSettled', member: 'bob', isDelivered: false })
    expect(scenario.take()).toEqual(['message to bob', 'publishPresence'])
  })

  it('is paced in a large room by the number of members that are sending', () => {
    expect(publications(moveAt20Hz(largeRoom(100), 0))).toHaveLength(200)
    expect(publications(moveAt20Hz(largeRoom(100), 99)).length).toBeLessThanOrEqual(6)
  })

  it.each([11, 30, 100, 300, 1_000])('stays within the budget when %i members move', (size) => {
    const updatesPerSecond = (size * 1_000) / sharedIntervalMs(size - 1, size - 1)
    expect(updatesPerSecond).toBeLessThanOrEqual(260)
  })
})

it('sends an unreliable broadcast as one frame in a large room, and drops the excess', () => {
  const broadcast = { kind: 'sendUnreliable', data: new Uint8Array(), otherSenders: 0 } as const
  expect(withBob().dispatch(broadcast).take()).toEqual(['sendDatagrams'])

  const scenario = largeRoom(30)
  for (let sent = 0; sent < 100; sent++) {
    scenario.dispatch(broadcast)
  }

  const effects = scenario.take()
  expect([effects[0], effects[99]]).toEqual(['sendUnreliableFrame', 'dropUnreliable'])
})
