// Two real link machines choose between a WebRTC path and the relay.

import { describe, expect, it } from 'vitest'
import type { PathName } from '../../../../protocol/core/base/traffic.ts'
import {
  CLOUDFLARE_TURN_CENTS,
  RELAY_CENTS,
} from '../../../../protocol/core/webrtc/paths/limits.ts'
import { COMPARE_EVERY_MS } from '../../../../protocol/core/webrtc/paths/path-choice.ts'
import { GOOD_PATH, seeded, World } from '../../link/simulation.ts'

function setRoundTrips(world: World, directMs: number, relayMs: number): void {
  world.conditions = {
    direct: { ...GOOD_PATH, delayMs: directMs / 2 },
    relay: { ...GOOD_PATH, delayMs: relayMs / 2 },
  }
}

function linked(
  directMs: number,
  relayMs: number,
  cents = { direct: 0, relay: RELAY_CENTS },
): World {
  const world = new World()
  world.cents = cents
  setRoundTrips(world, directMs, relayMs)
  world.opens('relay')
  world.opens('direct')
  world.after(3_000)

  return world
}

/** Sends ten messages a second. Returns the paths that the sender used. */
function chat(world: World, ms: number): Set<PathName | undefined> {
  const paths = new Set<PathName | undefined>()
  for (let at = 0; at < ms; at += 100) {
    world.sends(world.a, `${world.nowMs}`)
    world.after(100)
    paths.add(world.a.machine.path)
  }

  return paths
}

function countRelayPings(world: World): () => number {
  let pings = 0
  world.passes = (from, frame, path) => {
    if (from === world.a && path === 'relay' && frame.kind === 'linkPing') {
      pings++
    }

    return true
  }

  return () => pings
}

describe('path choice', () => {
  it.each([
    [300, 100, 'relay'],
    [100, 300, 'direct'],
    [50, 25, 'direct'],
    [400, 350, 'relay'],
  ])(
    'with round trips of %i ms (direct) and %i ms (relayed), a new link chooses %s',
    (directMs, relayMs, path) => {
      const { a, b } = linked(directMs, relayMs)
      expect([a.machine.path, b.machine.path]).toEqual([path, path])
      expect(a.machine.roundTripMs('relay') ?? relayMs).toBe(relayMs)
    },
  )

  it('a link that is in use switches paths only if the other path is at least 20 % faster', () => {
    const world = linked(200, 250)
    setRoundTrips(world, 300, 250)
    expect(chat(world, 35_000)).toEqual(new Set(['direct']))
    setRoundTrips(world, 320, 250)
    expect(chat(world, 10_000)).toContain('relay')
  })

  it('a link prefers the relay to a more expensive TURN path that is at most 20 ms faster', () => {
    const cents = { direct: CLOUDFLARE_TURN_CENTS, relay: RELAY_CENTS }
    expect(linked(60, 78, cents).a.machine.path).toBe('relay')
    expect(linked(60, 84, cents).a.machine.path).toBe('direct')
  })

  it('a relay that is excluded by its cost is used only while the direct path is down', () => {
    const world = linked(300, 20, { direct: 0, relay: Number.POSITIVE_INFINITY })
    expect(chat(world, 60_000)).toEqual(new Set(['direct']))
    world.passes = (_from, _frame, path) => path === 'relay'
    expect(chat(world, 2_000)).toContain('relay')
  })

  it('a link switches away from a path that becomes slow, switches back when it recovers, and loses no messages', () => {
    const world = linked(60, 100)
    setRoundTrips(world, 320, 100)
    chat(world, 4_000)
    expect(world.a.machine.path).toBe('relay')
    setRoundTrips(world, 60, 100)
    chat(world, 4_000)
    world.after(1_000)
    expect(world.a.pathsTaken).toEqual(['relay', 'direct', 'relay', 'direct'])
    expect(world.a.direct).toEqual(['directResponsive'])
    expect(world.b.texts('messages')).toHaveLength(80)
  })

  it('a link switches away from a faster path that has to retransmit a fifth of its packets', () => {
    // The loss is estimated from only a few pings, so about a third of these links temporarily
    // return to the direct path.
    const minutes = [1, 2, 3, 4, 5].map((seed) => {
      const world = linked(60, 100)
      const random = seeded(seed)
      world.passes = (from, _frame, path) => {
        if (path === 'direct') {
          setRoundTrips(world, from === world.a && random() < 0.2 ? 660 : 60, 100)
        }

        return true
      }

      chat(world, 60_000)
      return chat(world, 60_000)
    })

    for (const paths of minutes) {
      expect(paths).toContain('relay')
    }

    expect(minutes.filter((paths) => !paths.has('direct')).length).toBeGreaterThanOrEqual(3)
  })

  it('delays that are caused by a busy peer are not mistaken for packet loss', () => {
    const world = linked(60, 100)
    for (let pause = 0; pause < 30; pause++) {
      setRoundTrips(world, 360, 400)
      expect(chat(world, 1_100)).toEqual(new Set(['direct']))
      setRoundTrips(world, 60, 100)
      expect(chat(world, 2_000)).toEqual(new Set(['direct']))
    }
  })

  it('a link that uses the relay switches to the direct path within a second if the relay goes silent', () => {
    const world = linked(300, 100)
    world.passes = (_from, _frame, path) => path === 'direct'
    chat(world, 700)
    expect(world.a.machine.path).toBe('direct')
    expect(chat(world, 60_000)).toEqual(new Set(['direct']))
  })

  it.each([20, 200, 450])(
    'a link abandons a dead direct path within a second (round trip of %i ms)',
    (ms) => {
      const world = linked(ms, ms)

      // Pings that are already in flight still arrive in the simulation, and would delay detecting
      // the failure.
      world.after(ms)
      world.passes = (_from, _frame, path) => path === 'relay'
      chat(world, 1_000)
      expect(world.a.machine.path).toBe('relay')
    },
  )

  it('a large transfer uses WebRTC even if the relay has a shorter round trip', () => {
    const world = linked(300, 100)
    world.sends(world.a, 'large', { bytes: 4_000_000 })
    world.after(1_500)
    expect(world.b.delivered).toEqual([{ lane: 'messages', text: 'large', via: 'direct' }])
  })

  it('a link pings the relay every 30 s while in use, and never while idle', () => {
    const world = linked(60, 100)
    const pings = countRelayPings(world)
    world.after(10 * COMPARE_EVERY_MS)
    expect(pings()).toBe(0)
    chat(world, 4 * COMPARE_EVERY_MS - 1_000)
    expect(pings()).toBe(4)
  })

  it('a link does not ping the relay for an occasional message', () => {
    const world = linked(60, 100)
    const pings = countRelayPings(world)

    for (let message = 0; message < 10; message++) {
      chat(world, 100)
      world.after(2 * COMPARE_EVERY_MS)
    }

    expect(pings()).toBe(0)
  })

  it('a link does not ping the relay for an occasional message, even if the direct path seems to have slowed', () => {
    const world = linked(60, 100)
    const pings = countRelayPings(world)
    setRoundTrips(world, 200, 200)

    for (let message = 0; message < 10; message++) {
      chat(world, 100)
      world.after(COMPARE_EVERY_MS)
    }

    expect(pings()).toBe(0)
  })

  it.each([
    [10, 0],
    [60, 1],
  ])(
    'when a new direct path with a round trip of %i ms is faster than the relay, the link pings the relay %i times',
    (ms, times) => {
      const world = new World()
      const pings = countRelayPings(world)
      setRoundTrips(world, ms, 100)
      world.opens('relay')
      world.opens('direct')
      world.after(COMPARE_EVERY_MS)
      expect(pings()).toBe(times)
    },
  )

  it('a link never pings the relay if the direct path is so fast that the relay could not be chosen', () => {
    const world = linked(10, 2)
    const pings = countRelayPings(world)
    chat(world, 2 * COMPARE_EVERY_MS)
    expect(pings()).toBe(0)
  })
})
