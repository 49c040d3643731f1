// One simulated subscriber. It runs the real gossip and topology machines over a home connection
// with a send queue.

import {
  RECONNECT_BASE_MS,
  RECONNECT_MAX_MS,
} from '../../../../protocol/core/reconnecting-socket/limits.ts'
import {
  type ConnectionSettings,
  DEFAULTS,
} from '../../../../protocol/features/connections/settings.ts'
import { Topology } from '../../../../protocol/features/connections/topology/machine.ts'
import type {
  OverlayMember,
  TopologyEffect,
  TopologyInput,
} from '../../../../protocol/features/connections/topology/types.ts'
import type { TopicFrame } from '../../../../protocol/features/topics/frames.ts'
import { GOSSIP_DEFAULTS } from '../../../../protocol/features/topics/gossip/limits.ts'
import { Gossip } from '../../../../protocol/features/topics/gossip/machine.ts'
import {
  type GossipEffect,
  type GossipInput,
  RELAY,
} from '../../../../protocol/features/topics/gossip/types.ts'
import { TOPIC_PING_MS } from '../../../../protocol/features/topics/limits.ts'
import {
  type Certificate,
  TOPIC_MESSAGE_ID_BYTES,
  type TopicMessage,
} from '../../../../protocol/features/topics/message.ts'
import { toGridCell } from '../../../../protocol/rooms/origin.ts'
import { oneWayMs, type Position } from '../../../sim/latency.ts'
import { isForged, type ToyOptions, toyCertificate, toyMessage, toyPeer } from '../toy-messages.ts'
import type { RelayClient, RelayObject, RelayTree } from './relay-tree.ts'
import { type TimeWheel, WheelAlarm } from './time-wheel.ts'

export interface PeerTraits {
  readonly place: Position
  readonly joinedAtMs: number
  /** Whether the peer is a phone, which is a light peer on a slow connection. */
  readonly isPhone: boolean
  /** Whether the peer announces messages but never sends them. */
  readonly isDropper: boolean
  readonly network: number
}

/** The parts of the simulation that a peer uses. */
export interface PeerWorld {
  readonly wheel: TimeWheel
  readonly relays: RelayTree
  readonly peers: ReadonlyMap<string, SimPeer>
  readonly random: () => number
  readonly bytes: { bodies: number; other: number }
  readonly settings: ConnectionSettings
  described(peer: SimPeer): void
  canLink(a: SimPeer, b: SimPeer): boolean
  enterGroups(peer: SimPeer, count: number): void
  visit(peer: SimPeer): void
  delivered(peer: SimPeer, message: TopicMessage, from: string): void
  answered(peer: SimPeer, effect: Extract<GossipEffect, { kind: 'accepted' | 'refused' }>): void
}

/** The time that a browser takes to decrypt, verify and re-encrypt a message. */
const HOP_MS = 10
/** The overhead of IP, UDP, DTLS, SCTP and our own record for each message on a link. */
const PACKET_BYTES = 120
const UPLOAD_KBPS = { home: 10_000, phone: 1_000 }

export class SimPeer implements RelayClient {
  readonly number: number
  readonly name: string
  readonly peer: string
  readonly address: string
  readonly place: Position
  readonly traits: PeerTraits
  member: OverlayMember
  readonly gossip: Gossip
  readonly topology: Topology
  readonly neighbours = new Map<string, SimPeer>()
  object: RelayObject | undefined
  /** If true, the socket to the relay stays open but carries nothing. */
  isRelaySilent = false
  /** If true, attempts to reconnect fail. */
  isOffline = false
  /** When the application was last told that it may have missed messages. */
  notifiedAtMs: number | undefined
  hasLeft = false
  size = 0
  readonly #world: PeerWorld
  readonly #gossipAlarm: WheelAlarm
  readonly #topologyAlarm: WheelAlarm
  /** The peers that we can reach through a neighbour. */
  readonly #introduced = new Set<SimPeer>()
  #certificate: Certificate | undefined
  #lastTimeMs = 0
  #previousId: string | undefined
  #uplinkFreeAtMs = 0

  constructor(world: PeerWorld, number: number, traits: PeerTraits) {
    const { place, joinedAtMs, isPhone, network } = traits
    const { random, wheel } = world
    this.#world = world
    this.number = number
    this.name = this.address = `p${number}`
    this.peer = toyPeer(number)
    this.place = place
    this.traits = traits

    // In the latency model's map, one millisecond of round-trip time corresponds to about two
    // thirds of a degree.
    const square = toGridCell(place.y * 0.3, place.x * 0.66)
    this.member = {
      peer: this.name,
      cell: square,
      network,
      joinedAtMs,
      isForwarder: !isPhone,
      isReachable: !isPhone,
      isServer: false,
    }

    this.gossip = new Gossip({ settings: GOSSIP_DEFAULTS, random })
    const getRoundTripMs = (peer: string) =>
      2 * oneWayMs(place, (world.peers.get(peer) as SimPeer).place)
    this.topology = new Topology({
      self: this.member,
      settings: world.settings,
      random,
      getRoundTripMs,
    })

    this.#gossipAlarm = new WheelAlarm(wheel, () => this.dispatch({ kind: 'wake' }))
    this.#topologyAlarm = new WheelAlarm(wheel, () => this.dispatchTopology({ kind: 'wake' }))
    wheel.every(TOPIC_PING_MS, () => {
      if (this.object !== undefined && !this.isRelaySilent) {
        this.dispatch({ kind: 'pong', pingedAtMs: wheel.nowMs })
      }
    })

    if (isPhone) {
      this.dispatch({ kind: 'forwardingChanged', isForwarder: false })
    }
  }

  /** Signs a new message from this peer and returns it, without sending it. */
  sign(options?: ToyOptions): { certificate: Certificate; message: TopicMessage } {
    const { nowMs } = this.#world.wheel
    this.#certificate ??= toyCertificate(this.number, nowMs)
    this.#lastTimeMs = Math.max(nowMs, this.#lastTimeMs + 1)

    return {
      certificate: this.#certificate,
      message: toyMessage(this.#certificate, this.#lastTimeMs, options),
    }
  }

  /**
   * Publishes a message and returns its id. The message refers to this peer's last reliable message
   * as its predecessor. `signed` is called before the message is sent.
   */
  publish(options?: ToyOptions, signed?: (id: string) => void): string {
    const { certificate, message } = this.sign({ previousId: this.#previousId, ...options })
    if (message.isReliable) {
      this.#previousId = message.id
    }

    signed?.(message.id)
    this.dispatch({ kind: 'publish', certificate, message })
    return message.id
  }

  fromRelay(frames: readonly TopicFrame[]): void {
    if (this.isRelaySilent) {
      return
    }

    const [first] = frames
    if (first?.kind === 'size') {
      this.size = first.size
      this.dispatchTopology({ kind: 'size', size: first.size })
    }

    this.dispatch({ kind: 'frames', from: RELAY, frames })
  }

  relayClosed(): void {
    this.dispatch({ kind: 'relayLost' })
    this.#reconnect(RECONNECT_BASE_MS)
  }

  gotGroups(count: number): void {
    this.#world.enterGroups(this, count)
  }

  dispatch(input: GossipInput): void {
    if (this.hasLeft) {
      return
    }

    for (const effect of this.gossip.receive(input, this.#world.wheel.nowMs)) {
      this.#perform(effect)
    }

    this.#gossipAlarm.set(this.gossip.wakeAtMs)
  }

  dispatchTopology(input: TopologyInput): void {
    if (this.hasLeft) {
      return
    }

    for (const effect of this.topology.receive(input, this.#world.wheel.nowMs)) {
      this.#performTopology(effect)
    }

    this.#topologyAlarm.set(this.topology.wakeAtMs)
  }

  /** Sends frames directly, bypassing the gossip machine as an attacker would. */
  send(to: string, frames: readonly TopicFrame[]): void {
    const { wheel, bytes } = this.#world
    let length = PACKET_BYTES

    for (const frame of frames) {
      length += bytesOf(frame)
    }

    const kbps = this.traits.isPhone ? UPLOAD_KBPS.phone : UPLOAD_KBPS.home
    this.#uplinkFreeAtMs = Math.max(this.#uplinkFreeAtMs, wheel.nowMs) + (length * 8) / kbps

    if (to === RELAY) {
      return this.isRelaySilent ? undefined : this.object?.send(this, frames, this.#uplinkFreeAtMs)
    }

    const other = this.neighbours.get(to)
    if (other === undefined) {
      return
    }

    if (hasBody(frames)) {
      bytes.bodies += length
    } else {
      bytes.other += length
    }

    const input = { kind: 'frames', from: this.name, frames } as const
    wheel.at(this.#uplinkFreeAtMs + HOP_MS + oneWayMs(this.place, other.place), () =>
      other.dispatch(input),
    )
  }

  #reconnect(withinMs: number): void {
    const { wheel, relays, random } = this.#world
    wheel.after(random() * withinMs, () => {
      if (!this.hasLeft && (this.isOffline || !relays.join(this))) {
        this.#reconnect(Math.min(RECONNECT_MAX_MS, 2 * withinMs))
      }
    })
  }

  #perform(effect: GossipEffect): void {
    switch (effect.kind) {
      case 'send':
        if (this.traits.isDropper && hasBody(effect.frames)) {
          return
        }
        return this.send(effect.to, effect.frames)

      case 'checkCertificate':
        return this.dispatch({ kind: 'checked', check: effect, verdict: 'valid' })

      case 'checkMessage':
        return this.dispatch({
          kind: 'checked',
          check: effect,
          verdict: isForged(effect.message) ? 'forged' : 'valid',
        })

      case 'deliver':
        return this.#world.delivered(this, effect.message, effect.from)

      case 'missed':
        this.notifiedAtMs = this.#world.wheel.nowMs
        return

      case 'accepted':
      case 'refused':
        return this.#world.answered(this, effect)

      case 'rateNeighbour':
        if (!this.traits.isDropper) {
          this.dispatchTopology({
            kind: 'conduct',
            peer: effect.neighbour,
            conduct: effect.conduct,
          })
        }
    }
  }

  #performTopology(effect: TopologyEffect): void {
    const world = this.#world
    if (effect.kind === 'joinTemporaryGroup') {
      return world.visit(this)
    }

    if (effect.kind === 'leaveTemporaryGroup' || effect.kind === 'reserves') {
      return
    }

    if (effect.kind === 'publishPlacement') {
      this.member = { ...this.member, placement: effect.placement }
      world.wheel.after(1, () => this.dispatchTopology({ kind: 'self', member: this.member }))
      return world.described(this)
    }

    const { peer } = effect
    const other = world.peers.get(peer) as SimPeer
    const wayMs = oneWayMs(this.place, other.place)
    const canSignal = world.relays.isUp || this.#introduced.has(other)

    switch (effect.kind) {
      case 'reach':
        if (effect.introducer !== undefined) {
          this.#introduced.add(other)
          other.#introduced.add(this)
        }
        return

      case 'hold': {
        const isUp = !other.hasLeft && world.canLink(this, other) && canSignal
        const link = {
          kind: 'link',
          peer,
          state: isUp ? 'up' : 'failed',
          roundTripMs: 2 * wayMs,
        } as const

        // Both ends hold the link, and opening it takes five round trips.
        return world.wheel.after(isUp ? 10 * wayMs : DEFAULTS.connectTimeoutMs, () =>
          this.dispatchTopology(link),
        )
      }

      case 'send': {
        if (!canSignal && !this.neighbours.has(peer)) {
          return
        }

        const input = {
          kind: 'message',
          peer: this.name,
          message: effect.message,
          member: this.member,
        } as const

        return world.wheel.after(wayMs, () => other.dispatchTopology(input))
      }

      case 'neighbour':
        if (effect.isNeighbour) {
          this.neighbours.set(peer, other)
        } else {
          this.neighbours.delete(peer)
        }

        return this.dispatch(
          effect.isNeighbour
            ? { kind: 'linked', neighbour: peer, peer: other.peer }
            : { kind: 'unlinked', neighbour: peer },
        )
    }
  }
}

const hasBody = ([first]: readonly TopicFrame[]) => first !== undefined && 'message' in first

/**
 * Returns the size of a frame. The result is exact for the frames that dominate traffic: messages,
 * certificates and ids.
 */
function bytesOf(frame: TopicFrame): number {
  if ('ids' in frame) {
    return 3 + frame.ids.length * TOPIC_MESSAGE_ID_BYTES
  }

  if ('message' in frame) {
    return 3 + frame.message.bytes.length
  }

  return 3 + (frame.kind === 'certificate' ? frame.certificate.bytes.length : 8)
}
