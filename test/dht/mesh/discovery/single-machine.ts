// One discovery machine. The test plays its rooms.

import { expect } from 'vitest'
import { DISCOVERY_KEEPERS } from '../../../../protocol/dht/mesh/discovery/limits.ts'
import { DiscoveryMachine } from '../../../../protocol/dht/mesh/discovery/machine.ts'
import type { Bits, DiscoveryEffect, DiscoveryInput } from '../../../../protocol/dht/mesh/discovery/types.ts'

export const placed = (...first: readonly number[]) => {
  const place = new Uint8Array(32)
  place.set(first)
  return place
}

/** A machine that has begun with this node id. It chooses the first item where it could choose at random. */
export class Alone {
  readonly meeting: DiscoveryMachine
  random = 0
  hasPlace = true
  readonly backingOff = new Set<string>()
  nowMs = 0

  constructor(self: Uint8Array) {
    const pool = { hasPlace: () => this.hasPlace, isBackingOff: (peer: string) => this.backingOff.has(peer) }
    this.meeting = new DiscoveryMachine({ self, random: () => this.random, ...pool })
    this.tell({ kind: 'begin' })
  }

  tell(input: DiscoveryInput): readonly DiscoveryEffect[] {
    return this.meeting.receive(input, this.nowMs)
  }

  fails(peer: string): readonly DiscoveryEffect[] {
    this.backingOff.add(peer)
    return this.tell({ kind: 'failed', peer })
  }

  wakes(afterMs: number): readonly DiscoveryEffect[] {
    this.nowMs += afterMs
    return this.tell({ kind: 'wake' })
  }

  /** Enters a room with this many others, of which some are keepers. Returns the effects. */
  comesInto(room: Bits, others = 0, keepers = 0, nodeOf = (i: number) => placed(0, 0, i + 1)) {
    this.nowMs++
    const before = Array.from({ length: others }, (_, i) => {
      const member = { peer: `peer ${i}`, node: nodeOf(i), isKeeper: i < keepers }
      return this.tell({ kind: 'seen', room, member })
    })
    this.nowMs++
    return [...before.flat(), ...this.tell({ kind: 'entered', room })]
  }

  /** Goes through rooms that were split, to one with this many residents. */
  livesIn(home: Bits, others: number): void {
    for (let bits = ''; bits.length < home.length; bits += '0')
      this.comesInto(bits, DISCOVERY_KEEPERS, DISCOVERY_KEEPERS)
    this.comesInto(home, others)
    expect(this.meeting.neighbourhood).toBe(home)
  }
}

/** Returns a machine in the room for all nodes, with this many others and keepers, and the effects of entering. */
export function among(self: number | readonly number[], others: number, keepers = 0, hasPlace = true) {
  const one = new Alone(placed(...[self].flat()))
  one.hasPlace = hasPlace
  return { one, came: one.comesInto('', others, keepers, (i) => placed(0x80, i)) }
}

export const asked = (effects: readonly DiscoveryEffect[]) =>
  effects.filter(({ kind }) => kind === 'connect').length
export const names = (effects: readonly DiscoveryEffect[]) =>
  effects.flatMap((effect) => (effect.kind === 'connect' ? [effect.peer] : []))
export const moved = (effects: readonly DiscoveryEffect[]) => effects.filter(({ kind }) => kind !== 'connect')
export const enter = (room: Bits) => ({ kind: 'enter', room, isKeeper: false })
export const leave = (room: Bits) => ({ kind: 'leave', room })
export const say = (room: Bits, isKeeper: boolean) => ({ kind: 'setKeeper', room, isKeeper })
