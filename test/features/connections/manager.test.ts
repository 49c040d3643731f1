// The pool of links: holds, retries, fault detection, idle links and eviction.

import { describe, expect, it } from 'vitest'
import {
  ConnectionManager,
  type LinkReport,
  type ManagerInput,
} from '../../../protocol/features/connections/manager/machine.ts'
import {
  type ConnectionSettings,
  DEFAULTS,
} from '../../../protocol/features/connections/settings.ts'

/**
 * A connection manager whose links the test controls. Its effects are logged as text, with the time
 * in seconds.
 */
class Pool {
  readonly links = new Map<string, LinkReport>()
  readonly silent = new Set<string>()
  readonly #machine: ConnectionManager
  #log: string[] = []
  #nowMs = 0

  constructor(settings: Partial<ConnectionSettings> = {}) {
    this.#machine = new ConnectionManager({
      settings: { ...DEFAULTS, ...settings },
      links: () =>
        [...this.links.values()].map((link) =>
          this.silent.has(link.peer) ? link : { ...link, receivedAtMs: this.#nowMs },
        ),
      leastUseful: (_, [oldest]) => oldest,
    })
  }

  dispatch(input: ManagerInput): void {
    for (const effect of this.#machine.receive(input, this.#nowMs)) {
      if (effect.kind === 'close') {
        this.links.delete(effect.peer)
      }

      const what = effect.kind === 'state' ? `${effect.holder} ${effect.state}` : effect.kind
      if (effect.kind !== 'announce') {
        this.#log.push(`${this.#nowMs / 1_000} ${what} ${effect.peer}`)
      }
    }
  }

  hold(holder: string, ...peers: readonly string[]): void {
    for (const peer of peers) {
      this.dispatch({ kind: 'hold', holder, peer })
    }
  }

  open(peer: string, holder?: string, isUsed = false): void {
    this.links.set(peer, { peer, isUp: true, isUsed, receivedAtMs: this.#nowMs })
    this.dispatch(holder === undefined ? { kind: 'wake' } : { kind: 'hold', holder, peer })
  }

  /** Lets time pass without waking the manager, as when the device sleeps. */
  sleep(seconds: number): void {
    this.#nowMs += seconds * 1_000
  }

  /** Returns the effects since the last call. */
  run(seconds = 0): string[] {
    const endMs = this.#nowMs + seconds * 1_000
    for (
      let atMs = this.#machine.wakeAtMs;
      atMs !== undefined && atMs <= endMs;
      atMs = this.#machine.wakeAtMs
    ) {
      this.#nowMs = atMs
      this.dispatch({ kind: 'wake' })
    }

    this.#nowMs = endMs
    return this.#log.splice(0)
  }
}

describe('the link pool', () => {
  it('shares one link between two holders, and closes it a minute after the last release', () => {
    const pool = new Pool()
    pool.hold('mesh', 'a')
    pool.open('a')
    pool.hold('topic', 'a')
    pool.dispatch({ kind: 'release', holder: 'mesh', peer: 'a' })
    expect(pool.run(100)).toEqual(['0 connect a', '0 mesh up a', '0 topic up a'])
    pool.dispatch({ kind: 'release', holder: 'topic', peer: 'a' })
    expect(pool.run(100)).toEqual(['160 close a'])
  })

  it('keeps a link open while the remote peer holds it or the application uses it', () => {
    const pool = new Pool()
    pool.open('held')
    pool.open('used', undefined, true)
    pool.dispatch({ kind: 'heldByPeer', peer: 'held', isHeld: true })
    pool.dispatch({ kind: 'release', holder: 'mesh', peer: 'used', avoid: true })
    expect(pool.run(100)).toEqual([])
    pool.dispatch({ kind: 'heldByPeer', peer: 'held', isHeld: false })
    expect(pool.run(100)).toEqual(['160 close held'])
  })

  it('opens at most four links at a time', () => {
    const pool = new Pool()
    pool.hold('mesh', ...'abcde')
    expect(pool.run(1)).toHaveLength(4)
    pool.open('b')
    expect(pool.run()).toEqual(['1 mesh up b', '1 connect e'])
  })

  it('retries a failed peer after 15 s, doubling the delay up to five minutes', () => {
    const pool = new Pool({ connectTimeoutMs: 1_000 })
    const log: string[] = []

    for (let second = 0; second < 1_100; second++) {
      pool.hold('mesh', 'a')
      log.push(...pool.run(1))
    }

    const seconds = log
      .filter((line) => line.includes('connect'))
      .map((line) => Number.parseInt(line, 10))
    expect(seconds.slice(1).map((second, i) => second - (seconds[i] as number) - 1)).toEqual([
      15, 30, 60, 120, 240, 300, 300,
    ])
  })

  it('retries a peer to which it has had a link every 30 s, but only thirty times', () => {
    const pool = new Pool({ connectTimeoutMs: 1_000 })
    pool.open('a', 'mesh')
    pool.run(1)
    pool.links.delete('a')
    const log: string[] = []

    for (let second = 0; second < 1_400; second++) {
      pool.hold('mesh', 'a')
      log.push(...pool.run(1))
    }

    const seconds = log
      .filter((line) => line.includes('connect'))
      .map((line) => Number.parseInt(line, 10))
    const delays = seconds.slice(1).map((second, i) => second - (seconds[i] as number) - 1)
    expect(delays).toEqual([...Array(29).fill(30), 300])
  })
})

describe('the link pool’s fault detection', () => {
  it('suspects a peer after 5 s of silence, and marks its link as failed after 15 s', () => {
    const pool = new Pool()
    for (const peer of 'ab') {
      pool.open(peer, 'mesh')
      pool.silent.add(peer)
    }

    expect(pool.run(7).slice(2)).toEqual(['5 mesh suspected a', '5 mesh suspected b'])
    pool.silent.delete('b')
    expect(pool.run(60)).toEqual(['8 mesh up b', '15 close a', '15 mesh failed a'])
  })

  it('reports each silent link as failed only once after the device wakes, even if a new hold is placed on the link', () => {
    const pool = new Pool()
    for (const peer of 'ab') {
      pool.open(peer, 'document', true)
      pool.silent.add(peer)
    }

    pool.run()
    pool.sleep(20)
    pool.dispatch({ kind: 'wake' })
    expect(pool.run()).toEqual(['20 document failed a', '20 document failed b'])
    pool.hold('document', 'a', 'b')
    expect(pool.run(2)).toEqual([])
    pool.silent.clear()
    expect(pool.run(2)).toEqual(['23 document up a', '23 document up b'])
  })

  it('marks a link as failed after the connect timeout if it gets a new hold but stays silent', () => {
    const pool = new Pool({ connectTimeoutMs: 10_000 })
    pool.open('a', 'document', true)
    pool.silent.add('a')
    expect(pool.run(15)).toContain('15 document failed a')
    pool.hold('document', 'a')
    expect(pool.run(12)).toEqual(['25 document failed a'])
  })

  it('reports a closed link at once', () => {
    const pool = new Pool()
    pool.open('a', 'mesh')
    pool.links.delete('a')
    pool.dispatch({ kind: 'wake' })
    expect(pool.run()).toContain('0 mesh failed a')
  })
})

describe('a full link pool', () => {
  const closed = (log: readonly string[]) =>
    log.filter((line) => line.includes('close')).map((line) => line.split(' ')[2])

  it('first evicts a link that nobody holds, and then a link that belongs to the holder with the most links', () => {
    const pool = new Pool({ linksMax: 6, linksMin: 1 })
    pool.open('t1', 'topic')

    for (const peer of ['m1', 'm2', 'm3']) {
      pool.open(peer, 'mesh')
    }

    pool.open('used', 'mesh', true)
    pool.open('unheld')
    pool.run(10)

    for (const peer of ['t2', 't3']) {
      pool.open(peer, 'topic')
    }

    expect(closed(pool.run())).toEqual(['unheld', 'm1'])
  })

  it('delays opening a new link, unless its holder has fewer than the minimum number of links', () => {
    const pool = new Pool({ linksMax: 2, linksMin: 1 })
    for (const peer of 'ab') {
      pool.open(peer, 'mesh')
    }

    pool.run()
    pool.hold('mesh', 'c')
    expect(pool.run(1)).toEqual([])
    pool.dispatch({ kind: 'release', holder: 'mesh', peer: 'a' })
    pool.hold('topic', 'd', 'e')
    expect(pool.run()).toEqual(['1 connect c', '1 connect d'])
  })

  it('evicts no held link during a flood of unwanted connections', () => {
    const pool = new Pool({ linksMax: 4, linksMin: 1 })
    for (const peer of 'abcd') {
      pool.open(peer, 'mesh')
    }

    for (let i = 0; i < 10; i++) {
      pool.open(`flood${i}`)
      pool.dispatch({ kind: 'heldByPeer', peer: `flood${i}`, isHeld: true })
    }

    pool.run(10)
    expect([...pool.links.keys()]).toEqual([...'abcd'])
  })
})
