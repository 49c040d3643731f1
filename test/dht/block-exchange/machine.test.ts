// Tests the scheduling of downloads with simulated peers that are slow, disconnect, lack blocks or
// send corrupt data. Every block must arrive as long as one peer has it.

import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  EXCHANGE_RETRY_MS,
  EXCHANGE_STALL_MS,
  EXCHANGE_STEAL_MS,
  EXCHANGE_TRIES_MAX,
  EXCHANGE_WINDOW,
  type ExchangeInput,
  ExchangeMachine,
} from '../../../protocol/dht/block-exchange/machine.ts'
import { expectReleased } from '../../support/released.ts'

class Scene {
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
      this.give({ kind: 'provider', peer })
    }

    this.give({ kind: 'searched' })
  }

  wants(...blocks: string[]): this {
    for (const block of blocks) {
      this.give({ kind: 'want', block })
    }

    return this
  }

  /**
   * Makes the peer deliver a block. The default is the first block that was requested from that
   * peer.
   */
  brings(peer: string, block = this.of(peer)[0] as string): this {
    this.#settled(peer, block)
    return this.give({ kind: 'received', peer, block })
  }

  lacks(peer: string, block = this.of(peer)[0] as string): this {
    this.#settled(peer, block)
    return this.give({ kind: 'missing', peer, block })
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
      this.give({ kind: 'wake' })
    }

    this.nowMs = untilMs
    return this
  }

  give(input: ExchangeInput): this {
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
    const scene = new Scene('a', 'b').wants(...upTo(20))
    expect([scene.of('a').length, scene.of('b').length]).toEqual([EXCHANGE_WINDOW, EXCHANGE_WINDOW])
    expect(new Set([...scene.of('a'), ...scene.of('b')]).size).toBe(16)
    scene.brings('a').brings('a')
    expect([scene.got.length, scene.of('a').length]).toEqual([2, EXCHANGE_WINDOW])
  })

  it('opens no stream until a block is needed', () => {
    expect(new Scene('a').after(60_000).opened).toEqual([])
  })

  it('requests a block from another peer if the first peer does not have it', () => {
    const scene = new Scene('a', 'b').wants('x')
    scene.lacks('a')
    expect(scene.of('b')).toEqual(['x'])
    expect(scene.brings('b').got).toEqual(['x'])
  })

  it('fails a block that no peer has', () => {
    const scene = new Scene('a', 'b').wants('x')
    scene.lacks('a').lacks('b')
    expect(scene.failed).toEqual(['x missing'])
  })

  it('fails a block if the search finds no providers', () => {
    expect(new Scene().wants('x').failed).toEqual(['x unreachable'])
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
    const scene = new Scene('a', 'b').wants(...upTo(6))
    const lost = scene.of('a')
    scene.asked.delete('a')
    scene.give({ kind: 'lost', peer: 'a' })
    expect(scene.of('b')).toEqual(expect.arrayContaining([...lost]))
  })

  it('accepts a block whose sender has since disconnected', () => {
    const scene = new Scene('a').wants('x')
    scene.give({ kind: 'lost', peer: 'a' }).give({ kind: 'received', peer: 'a', block: 'x' })
    expect(scene.got).toEqual(['x'])
  })
})

describe('block scheduling with misbehaving and slow providers', () => {
  it('disconnects a peer that sends corrupt data, and never requests a block from it again', () => {
    const scene = new Scene('a', 'b').wants(...upTo(30))
    scene.give({ kind: 'misbehaved', peer: 'a', reason: 'wrong-key' })
    expect([scene.drops, scene.closed]).toEqual([['wrong-key'], ['a']])

    for (let i = 0; i < 30; i++) {
      scene.brings('b')
    }

    expect([scene.got.length, scene.opened]).toEqual([30, ['a', 'b']])
  })

  it('closes the stream to an unresponsive peer, and reopens it a limited number of times', () => {
    const scene = new Scene('a').wants('x').after(EXCHANGE_STALL_MS - 1)
    expect(scene.closed).toEqual([])
    scene.after(1)
    expect(scene.closed).toEqual(['a'])
    expect(scene.after(EXCHANGE_RETRY_MS).opened).toEqual(['a', 'a'])
    scene.after(
      EXCHANGE_TRIES_MAX * (EXCHANGE_STALL_MS + EXCHANGE_RETRY_MS * 2 ** EXCHANGE_TRIES_MAX),
    )
    expect([scene.opened.length, scene.failed]).toEqual([EXCHANGE_TRIES_MAX, ['x unreachable']])
  })

  it('stays connected to a slow peer as long as data keeps arriving', () => {
    const scene = new Scene('a').wants('x')
    for (let i = 0; i < 10; i++) {
      scene.after(EXCHANGE_STALL_MS - 1).give({ kind: 'progress', peer: 'a' })
    }

    expect(scene.closed).toEqual([])
    expect(scene.brings('a').got).toEqual(['x'])
  })

  it('also requests overdue blocks from an idle peer, and uses whichever answer comes first', () => {
    const scene = new Scene('a', 'b').wants('x', 'y')
    scene.brings('b', 'y')
    scene.after(EXCHANGE_STEAL_MS - 1)
    expect(scene.of('b')).toEqual([])
    scene.after(1)
    expect(scene.of('b')).toEqual(['x'])
    scene.brings('b').brings('a')
    expect(scene.got).toEqual(['y', 'x'])
  })

  it('does not time out a peer that has no outstanding requests', () => {
    const scene = new Scene('a')
      .wants('x')
      .brings('a')
      .after(10 * EXCHANGE_STALL_MS)
    expect([scene.closed, scene.machine.wakeAtMs]).toEqual([[], undefined])
    scene.wants('y').after(EXCHANGE_STALL_MS - 1)
    expect(scene.closed).toEqual([])
  })
})

/** A random action of a peer. The honest peer also answers all its requests. */
const deed = fc.record({
  peer: fc.constantFrom('a', 'b', 'honest'),
  what: fc.constantFrom('brings', 'lacks', 'leaves', 'lies', 'nothing'),
  ms: fc.integer({ min: 0, max: 12_000 }),
})

describe('block exchange with random peers', () => {
  it('delivers every block exactly once as long as one honest peer has it', () => {
    fc.assert(
      fc.property(
        fc.array(deed, { maxLength: 80 }),
        fc.integer({ min: 1, max: 40 }),
        (deeds, count) => {
          const scene = new Scene('a', 'honest', 'b').wants(...upTo(count))
          for (const { peer, what, ms } of deeds) {
            while (scene.of('honest').length > 0) {
              scene.brings('honest')
            }

            scene.after(Math.min(ms, EXCHANGE_STALL_MS - 1))

            if (peer === 'honest' || scene.of(peer).length === 0) {
              continue
            }

            if (what === 'brings') {
              scene.brings(peer)
            }

            if (what === 'lacks') {
              scene.lacks(peer)
            }

            if (what === 'lies') {
              scene.give({ kind: 'misbehaved', peer, reason: 'wrong-key' })
            }

            if (what === 'leaves') {
              scene.asked.delete(peer)
              scene.give({ kind: 'lost', peer })
            }
          }

          for (let i = 0; i < 200 && scene.got.length < count; i++) {
            while (scene.of('honest').length > 0) {
              scene.brings('honest')
            }

            scene.after(1_000)
          }

          expect([...scene.got].sort()).toEqual(upTo(count).sort())
          expect(scene.failed).toEqual([])

          // A block that was requested twice occupies the slower peer's window until it answers
          // too.
          for (const peer of ['a', 'honest', 'b']) {
            while (scene.of(peer).length > 0) {
              scene.brings(peer)
            }
          }

          expectReleased(scene.machine, ['#wanted', 'wakeAtMs', { '#providers.*': ['requested'] }])
        },
      ),
    )
  })
})
