// Drives a single discovery machine, with the test standing in for its rooms.

import { expect } from 'vitest'
import { DISCOVERY_MARKERS } from '../../../../protocol/dht/mesh/discovery/limits.ts'
import {
  type DiscoveryEffect,
  type DiscoveryInput,
  DiscoveryMachine,
} from '../../../../protocol/dht/mesh/discovery/machine.ts'
import type { RoomPrefix } from '../../../../protocol/dht/mesh/discovery/rooms.ts'

export const nodeIdStartingWith = (...first: readonly number[]) => {
  const place = new Uint8Array(32)
  place.set(first)
  return place
}

/**
 * A discovery machine that has been started with the given node id. Its random choices pick the
 * first item by default.
 */
export class SingleMachine {
  readonly discovery: DiscoveryMachine
  random = 0
  hasCapacity = true
  readonly backingOff = new Set<string>()
  nowMs = 0

  constructor(self: Uint8Array) {
    const pool = {
      hasCapacity: () => this.hasCapacity,
      isBackingOff: (peer: string) => this.backingOff.has(peer),
    }
    this.discovery = new DiscoveryMachine({ self, random: () => this.random, ...pool })
    this.dispatch({ kind: 'begin' })
  }

  dispatch(input: DiscoveryInput): readonly DiscoveryEffect[] {
    return this.discovery.receive(input, this.nowMs)
  }

  failLink(peer: string): readonly DiscoveryEffect[] {
    this.backingOff.add(peer)
    return this.dispatch({ kind: 'failed', peer })
  }

  onWake(afterMs: number): readonly DiscoveryEffect[] {
    this.nowMs += afterMs
    return this.dispatch({ kind: 'wake' })
  }

  /**
   * Joins a room with the given number of other members, some of which are markers, and returns the
   * effects.
   */
  joinRoom(
    room: RoomPrefix,
    others = 0,
    markers = 0,
    nodeOf = (i: number) => nodeIdStartingWith(0, 0, i + 1),
  ) {
    this.nowMs++
    const before = Array.from({ length: others }, (_, i) => {
      const member = { peer: `peer ${i}`, node: nodeOf(i), isMarker: i < markers }
      return this.dispatch({ kind: 'memberUpdated', room, member })
    })
    this.nowMs++

    return [...before.flat(), ...this.dispatch({ kind: 'joined', room })]
  }

  /** Descends through split rooms to the room `home`, which has `others` other members. */
  descendTo(home: RoomPrefix, others: number): void {
    for (let bits = ''; bits.length < home.length; bits += '0') {
      this.joinRoom(bits, DISCOVERY_MARKERS, DISCOVERY_MARKERS)
    }

    this.joinRoom(home, others)
    expect(this.discovery.neighbourhood).toBe(home)
  }
}

/**
 * Returns a machine that has joined the root room with the given numbers of members and markers,
 * along with the effects of joining.
 */
export function joinRootRoom(
  self: number | readonly number[],
  others: number,
  markers = 0,
  hasCapacity = true,
) {
  const one = new SingleMachine(nodeIdStartingWith(...[self].flat()))
  one.hasCapacity = hasCapacity
  return { one, joinEffects: one.joinRoom('', others, markers, (i) => nodeIdStartingWith(0x80, i)) }
}

export const countConnects = (effects: readonly DiscoveryEffect[]) =>
  effects.filter(({ kind }) => kind === 'connect').length
export const connectedPeers = (effects: readonly DiscoveryEffect[]) =>
  effects.flatMap((effect) => (effect.kind === 'connect' ? [effect.peer] : []))
export const roomEffects = (effects: readonly DiscoveryEffect[]) =>
  effects.filter(({ kind }) => kind !== 'connect')
export const enter = (room: RoomPrefix) => ({ kind: 'join', room })
export const leave = (room: RoomPrefix) => ({ kind: 'leave', room })
export const setMarker = (room: RoomPrefix, isMarker: boolean) => ({
  kind: 'setMarker',
  room,
  isMarker,
})
