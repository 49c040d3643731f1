// Tests that a probe disconnects only a silent member, and that a hostile one cannot misuse it.

import { expect, it, vi } from 'vitest'
import { RECONNECT_GRACE_MS } from '../../../protocol/core/base/timeouts.ts'
import {
  PROBE_RATE,
  PROBE_READ_BYTES_PER_SECOND,
  PROBE_TIMEOUT_MS,
} from '../../../protocol/rooms/server/limits.ts'
import { expectClosed, expectReconnecting, Person, Room } from './members.ts'

/** The host pings and answers only when a test makes it. */
function startGame() {
  const room = new Room()
  const host = new Person('host').joins(room)
  const player = new Person('player').joins(room)
  host.vanishes()
  room.passes(1)

  const probe = (from = player) => from.sends({ kind: 'probe', address: host.address })
  const isHostHereAfter = (ms: number) => {
    room.passes(ms)
    player.sweeps()
    return host.isHere
  }

  return { room, host, player, probe, isHostHereAfter }
}

const pingDelays = (person: Person) => person.takeFrames('pingWanted').map((each) => each.withinMs)

it('disconnects a member that stays silent, however often the probe is repeated', () => {
  const { host, player, probe, isHostHereAfter } = startGame()

  probe()
  expect([pingDelays(host), pingDelays(player)]).toEqual([[0], [expect.any(Number)]])
  expect(isHostHereAfter(PROBE_TIMEOUT_MS - 1)).toBe(true)

  probe()
  expect(pingDelays(host)).toEqual([])
  expect(isHostHereAfter(100)).toBe(false)
  expectClosed(host, 4_009, 'vanished')
  expectReconnecting(host)
})

it.each(['ping', 'message'])('accepts a %s as a sign of life', (sign) => {
  const { room, host, probe, isHostHereAfter } = startGame()

  probe()
  room.passes(PROBE_TIMEOUT_MS - 1)
  if (sign === 'ping') {
    room.host.ping(host.socket!, room.nowMs)
  } else {
    host.sweeps()
  }

  expect(isHostHereAfter(5 * PROBE_TIMEOUT_MS)).toBe(true)
})

it('remembers a message that answered a probe through hibernation', () => {
  const { room, host, player, probe, isHostHereAfter } = startGame()
  host.relaysTo(player, 'before')
  room.passes(1)

  probe()
  host.relaysTo(player, 'after')
  room.host.evict()

  expect(isHostHereAfter(2 * PROBE_TIMEOUT_MS)).toBe(true)
})

it('does not hold a probe of an old socket against the new one', () => {
  const { room, host, probe, isHostHereAfter } = startGame()

  probe()
  host.resumes(room).vanishes()

  expect(isHostHereAfter(2 * PROBE_TIMEOUT_MS)).toBe(true)
})

it('asks for one ping a second during a flood of probes', () => {
  const { room, host, probe, isHostHereAfter } = startGame()
  let pings = 0

  for (let step = 0; step < 250; step++) {
    probe()
    expect(isHostHereAfter(40)).toBe(true)

    for (const _ of pingDelays(host)) {
      room.host.ping(host.socket!, room.nowMs)
      pings++
    }
  }

  expect(pings).toBe(10)
})

it('allows time to read what an attacker has sent ahead of the probe', () => {
  const { host, player, probe, isHostHereAfter } = startGame()
  for (let message = 0; message < 20; message++) {
    player.relaysTo(host, 'x'.repeat(PROBE_READ_BYTES_PER_SECOND / 2))
  }

  probe()

  expect(isHostHereAfter(PROBE_TIMEOUT_MS + 10_000)).toBe(true)
  expect(isHostHereAfter(100)).toBe(false)
})

it('ignores a probe from a member without the right to send', () => {
  const { room, host, probe, isHostHereAfter } = startGame()
  vi.spyOn(room.host, 'maySend').mockReturnValue(false)

  probe()

  expect(pingDelays(host)).toEqual([])
  expect(isHostHereAfter(2 * PROBE_TIMEOUT_MS)).toBe(true)
})

it('does not let one peer probe the whole room', () => {
  const { room, player } = startGame()
  const others = Array.from({ length: 12 }, () => new Person('other').joins(room))
  room.passes(1)

  for (const { address } of others) {
    player.sends({ kind: 'probe', address })
  }

  expect(others.flatMap(pingDelays)).toHaveLength(PROBE_RATE.burst)
})

it('asks a sweeping member to ping when grace periods end, and otherwise not at all', () => {
  const { room, host, player } = startGame()
  const third = new Person('third').joins(room)
  player.sweeps()
  expect(pingDelays(player)).toEqual([])

  host.breaks()
  room.passes(500)
  third.breaks()
  player.sweeps()

  // The two periods end so close together that they share a sweep.
  expect(pingDelays(player)).toEqual([RECONNECT_GRACE_MS])
})
