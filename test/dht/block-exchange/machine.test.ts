// Tests the scheduling of downloads with simulated peers that are slow, disconnect, lack blocks or
// send corrupt data. Every block must arrive as long as one peer has it.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  EXCHANGE_OVERDUE_MS,
  EXCHANGE_RETRY_MS,
  EXCHANGE_STALL_MS,
  EXCHANGE_TRIES_MAX,
  EXCHANGE_WINDOW,
  type ExchangeInput,
  ExchangeMachine,
} from '../../../protocol/dht/block-exchange/machine.ts'
import { expectReleased } from '../../support/released.ts'

class Scenario {
  readonly machine = new ExchangeMachine()
  nowMs = 1_000_000
  readonly opened: string[] = []
  readonly closed: string[] = []
  /** The unanswered requests of each peer. */
  readonly asked = new Map<string, string[]>()
  readonly got: string[] = []
  readonly failed: string[] = []
  readonly drops: string[] = []

  constructor(...peers: string[]) {
    for (const peer of peers) {
      this.dispatch({ kind: 'provider', peer })
    }

    this.dispatch({ kind: 'searched' })
  }

  want(...blocks: string[]): this {
    for (const block of blocks) {
      this.dispatch({ kind: 'want', block })
    }

    return this
  }

  /**
   * Makes the peer deliver a block. The default is the first block that was requested from that
   * peer.
   */
  deliver(peer: string, block = this.of(peer)[0] as string): this {
    this.#settled(peer, block)
    return this.dispatch({ kind: 'received', peer, block })
  }

  reportMissing(peer: string, block = this.of(peer)[0] as string): this {
    this.#settled(peer, block)
    return this.dispatch({ kind: 'missing', peer, block })
  }

  of(peer: string): readonly string[] {
    return this.asked.get(peer) ?? []
  }

  after(ms: number): this {
    const untilMs = this.nowMs + ms
    for (let wakes = 0; ; wakes++) {
      const { wakeAtMs } = this.machine
      if (wakeAtMs === undefined || wakeAtMs > untilMs) {
        break
      }

      if (wakeAtMs > this.nowMs) {
        wakes = 0
      }

      if (wakes > 4) {
        throw new Error('the machine keeps waking up without time advancing')
      }

      this.nowMs = Math.max(this.nowMs, wakeAtMs)
      this.dispatch({ kind: 'wake' })
    }

    this.nowMs = untilMs
    return this
  }

  dispatch(input: ExchangeInput): this {
    for (const effect of this.machine.receive(input, this.nowMs)) {
      switch (effect.kind) {
        case 'open':
          this.opened.push(effect.peer)
          this.asked.set(effect.peer, [])
          break

        case 'request':
          this.asked.get(effect.peer)?.push(effect.block)

          if (this.of(effect.peer).length > EXCHANGE_WINDOW) {
            throw new Error('a peer has more outstanding requests than the window allows')
          }

          if (
            [...this.asked.values()].filter((blocks) => blocks.includes(effect.block)).length > 2
          ) {
            throw new Error('the same block was requested from more than two peers')
          }
          break

        case 'close':
          this.closed.push(effect.peer)
          this.asked.delete(effect.peer)
          break

        case 'completed':
          this.got.push(effect.block)
          break

        case 'failed':
          this.failed.push(`${effect.block} ${effect.why}`)
          break

        case 'drop':
          this.drops.push(effect.reason)
      }
    }

    return this
  }

  #settled(peer: string, block: string): void {
    const left = this.of(peer).filter((each) => each !== block)
    this.asked.set(peer, left)
  }
}

const upTo = (count: number) => Array.from({ length: count }, (_, i) => `${i}`)

describe('block scheduling', () => {
  it('distributes requests round-robin until the request window of each peer is full', () => {
    const scenario = new Scenario('a', 'b').want(...upTo(20))
    expect([scenario.of('a').length, scenario.of('b').length]).toEqual([
      EXCHANGE_WINDOW,
      EXCHANGE_WINDOW,
    ])
    expect(new Set([...scenario.of('a'), ...scenario.of('b')]).size).toBe(16)
    scenario.deliver('a').deliver('a')
    expect([scenario.got.length, scenario.of('a').length]).toEqual([2, EXCHANGE_WINDOW])
  })

  it('opens no stream until a block is needed', () => {
    expect(new Scenario('a').after(60_000).opened).toEqual([])
  })

  it('requests a block from another peer if the first peer does not have it', () => {
    const scenario = new Scenario('a', 'b').want('x')
    scenario.reportMissing('a')
    expect(scenario.of('b')).toEqual(['x'])
    expect(scenario.deliver('b').got).toEqual(['x'])
  })

  it('fails a block that no peer has', () => {
    const scenario = new Scenario('a', 'b').want('x')
    scenario.reportMissing('a').reportMissing('b')
    expect(scenario.failed).toEqual(['x missing'])
  })

  it('fails a block if the search finds no providers', () => {
    expect(new Scenario().want('x').failed).toEqual(['x unreachable'])
    const machine = new ExchangeMachine()

    // The machine starts only one search, however many blocks are needed. `searched` reports that
    // the search has ended.
    expect(machine.receive({ kind: 'want', block: 'x' }, 0)).toEqual([{ kind: 'search' }])
    expect(machine.receive({ kind: 'want', block: 'y' }, 0)).toEqual([])
    expect(machine.receive({ kind: 'provider', peer: 'a' }, 0).map(({ kind }) => kind)).toEqual([
      'open',
      'request',
      'request',
    ])

    expect(
      machine.receive({ kind: 'misbehaved', peer: 'a', reason: 'wrong-key' }, 0).at(-1)?.kind,
    ).toBe('close')
    expect(machine.receive({ kind: 'searched' }, 0)).toMatchObject([
      { kind: 'failed', block: 'x', why: 'unreachable' },
      { kind: 'failed', block: 'y', why: 'unreachable' },
    ])
  })

  it('searches for more providers if the known ones lack a block', () => {
    const machine = new ExchangeMachine()
    machine.receive({ kind: 'provider', peer: 'a' }, 0)
    expect(machine.receive({ kind: 'want', block: 'x' }, 0).map(({ kind }) => kind)).toEqual([
      'open',
      'request',
    ])
    const missing = { kind: 'missing', peer: 'a', block: 'x' } as const
    expect(machine.receive(missing, 0)).toEqual([{ kind: 'search' }])
    expect(machine.receive({ kind: 'provider', peer: 'b' }, 0).map(({ kind }) => kind)).toEqual([
      'open',
      'request',
    ])
  })

  it('immediately reassigns the requests of a peer that leaves', () => {
    const scenario = new Scenario('a', 'b').want(...upTo(6))
    const lost = scenario.of('a')
    scenario.asked.delete('a')
    scenario.dispatch({ kind: 'lost', peer: 'a' })
    expect(scenario.of('b')).toEqual(expect.arrayContaining([...lost]))
  })

  it('accepts a block whose sender has since disconnected', () => {
    const scenario = new Scenario('a').want('x')
    scenario
      .dispatch({ kind: 'lost', peer: 'a' })
      .dispatch({ kind: 'received', peer: 'a', block: 'x' })
    expect(scenario.got).toEqual(['x'])
  })
})

describe('block scheduling with misbehaving and slow providers', () => {
  it('disconnects a peer that sends corrupt data, and never requests a block from it again', () => {
    const scenario = new Scenario('a', 'b').want(...upTo(30))
    scenario.dispatch({ kind: 'misbehaved', peer: 'a', reason: 'wrong-key' })
    expect([scenario.drops, scenario.closed]).toEqual([['wrong-key'], ['a']])

    for (let i = 0; i < 30; i++) {
      scenario.deliver('b')
    }

    expect([scenario.got.length, scenario.opened]).toEqual([30, ['a', 'b']])
  })

  it('closes the stream to an unresponsive peer, and reopens it a limited number of times', () => {
    const scenario = new Scenario('a').want('x').after(EXCHANGE_STALL_MS - 1)
    expect(scenario.closed).toEqual([])
    scenario.after(1)
    expect(scenario.closed).toEqual(['a'])
    expect(scenario.after(EXCHANGE_RETRY_MS).opened).toEqual(['a', 'a'])
    scenario.after(
      EXCHANGE_TRIES_MAX * (EXCHANGE_STALL_MS + EXCHANGE_RETRY_MS * 2 ** EXCHANGE_TRIES_MAX),
    )
    expect([scenario.opened.length, scenario.failed]).toEqual([
      EXCHANGE_TRIES_MAX,
      ['x unreachable'],
    ])
  })

  it('stays connected to a slow peer as long as data keeps arriving', () => {
    const scenario = new Scenario('a').want('x')
    for (let i = 0; i < 10; i++) {
      scenario.after(EXCHANGE_STALL_MS - 1).dispatch({ kind: 'progress', peer: 'a' })
    }

    expect(scenario.closed).toEqual([])
    expect(scenario.deliver('a').got).toEqual(['x'])
  })

  it('also requests overdue blocks from an idle peer, and uses whichever answer comes first', () => {
    const scenario = new Scenario('a', 'b').want('x', 'y')
    scenario.deliver('b', 'y')
    scenario.after(EXCHANGE_OVERDUE_MS - 1)
    expect(scenario.of('b')).toEqual([])
    scenario.after(1)
    expect(scenario.of('b')).toEqual(['x'])
    scenario.deliver('b').deliver('a')
    expect(scenario.got).toEqual(['y', 'x'])
  })

  it('does not time out a peer that has no outstanding requests', () => {
    const scenario = new Scenario('a')
      .want('x')
      .deliver('a')
      .after(10 * EXCHANGE_STALL_MS)
    expect([scenario.closed, scenario.machine.wakeAtMs]).toEqual([[], undefined])
    scenario.want('y').after(EXCHANGE_STALL_MS - 1)
    expect(scenario.closed).toEqual([])
  })
})

/** A random action of a peer. The honest peer also answers all its requests. */
const deed = fc.record({
  peer: fc.constantFrom('a', 'b', 'honest'),
  what: fc.constantFrom('brings', 'lacks', 'leaves', 'lies', 'nothing'),
  ms: fc.integer({ min: 0, max: 12_000 }),
})

describe('block exchange with random peers', () => {
  it('delivers every block exactly once as long as one honest peer has it', async () => {
    await fc.assert(
      fc.property(
        fc.array(deed, { maxLength: 80 }),
        fc.integer({ min: 1, max: 40 }),
        (deeds, count) => {
          const scenario = new Scenario('a', 'honest', 'b').want(...upTo(count))
          for (const { peer, what, ms } of deeds) {
            while (scenario.of('honest').length > 0) {
              scenario.deliver('honest')
            }

            scenario.after(Math.min(ms, EXCHANGE_STALL_MS - 1))

            if (peer === 'honest' || scenario.of(peer).length === 0) {
              continue
            }

            if (what === 'brings') {
              scenario.deliver(peer)
            }

            if (what === 'lacks') {
              scenario.reportMissing(peer)
            }

            if (what === 'lies') {
              scenario.dispatch({ kind: 'misbehaved', peer, reason: 'wrong-key' })
            }

            if (what === 'leaves') {
              scenario.asked.delete(peer)
              scenario.dispatch({ kind: 'lost', peer })
            }
          }

          for (let i = 0; i < 200 && scenario.got.length < count; i++) {
            while (scenario.of('honest').length > 0) {
              scenario.deliver('honest')
            }

            scenario.after(1_000)
          }

          expect([...scenario.got].sort()).toEqual(upTo(count).sort())
          expect(scenario.failed).toEqual([])

          // A block that was requested twice occupies the slower peer's window until it answers
          // too.
          for (const peer of ['a', 'honest', 'b']) {
            while (scenario.of(peer).length > 0) {
              scenario.deliver(peer)
            }
          }

          expectReleased(scenario.machine, [
            '#wanted',
            'wakeAtMs',
            { '#providers.*': ['requested'] },
          ])
        },
      ),
    )
  })
})
