// Connects room members through a third member during an outage, as
// protocol/connections/relay-table.ts decides, and forwards the records of other members when this
// client is their relay.

import { ForwardingQueue } from '../../protocol/connections/bandwidth/forwarding-queue.ts'
import {
  encodeFrame,
  endpointOf,
  keyOf,
  type RelayFrame,
} from '../../protocol/connections/frames.ts'
import {
  RELAY_TICK_MS,
  RelayTable,
  type RoomMember,
} from '../../protocol/connections/relay-table.ts'
import type { ConnectionSettings } from '../../protocol/connections/settings.ts'
import { REGIONS } from '../../protocol/core/edge/regions.ts'
import { type Endpoint, type FeatureHost, type LinkControl, nowMs } from '../core/index.ts'
import { signRequest, verifyRequest } from './circuit-requests.ts'
import { isRelayPeer } from './device.ts'
import type { Traffic } from './traffic.ts'

/**
 * How often we try again to forward the records that are waiting for bandwidth or for
 * acknowledgements.
 */
const DRAIN_MS = 20

export class RoomRelays {
  readonly #host: FeatureHost
  readonly #settings: ConnectionSettings
  readonly #traffic: Traffic
  readonly #table: RelayTable
  /**
   * The paths that we have added to links. `circuit` is the table's entry for which a path was
   * opened.
   */
  readonly #paths = new Map<
    string,
    { circuit: object; end: ReturnType<LinkControl['openCircuit']> }
  >()
  /** For each neighbour, the members that we last offered to reach. We forward to no others. */
  readonly #offered = new Map<string, readonly { readonly peer: string }[]>()
  readonly #queue = new ForwardingQueue<{
    from: string
    to: string
    isRequest: boolean
    bytes: Uint8Array
  }>()
  #drainTimer: ReturnType<typeof setTimeout> | undefined
  /**
   * The requests that we have verified in this tick. Each relay gets one signature check per
   * member.
   */
  readonly #verified = new Set<string>()
  #forwardedBytes = 0
  #timer: ReturnType<typeof setInterval> | undefined

  constructor(host: FeatureHost, settings: ConnectionSettings, traffic: Traffic) {
    this.#host = host
    this.#settings = settings
    this.#traffic = traffic
    this.#table = new RelayTable(keyOf(host.self), settings)
    host.signal.addEventListener('abort', () => clearInterval(this.#timer))
  }

  get status() {
    return [...this.#table.circuits].map(([peer, { relay }]) => {
      const { reputation } = this.#table.recordOf(relay)
      return { peer: endpointOf(peer).id, relay: endpointOf(relay).id, reputation }
    })
  }

  async configured(): Promise<void> {
    if (this.#settings.roomRelays === 'off' || this.#host.signal.aborted) return
    this.#timer ??= setInterval(() => this.#tick(), RELAY_TICK_MS)
    const info = await this.#host.edge.info()
    this.#table.region = REGIONS.find((region) => region === info?.region)
  }

  receive(from: Endpoint, frame: RelayFrame): void {
    const sender = keyOf(from)
    if (frame.kind === 'relayOffer') this.#table.offered(sender, frame, nowMs())
    else if (frame.kind === 'relayTo') this.#forward(sender, frame)
    else if (frame.isRequest) void this.#requested(sender, frame.peer, frame.bytes)
    else if (this.#table.circuits.get(frame.peer)?.relay !== sender) this.#host.dropped('stale')
    else this.#paths.get(frame.peer)?.end?.receive('relay', frame.bytes)
  }

  async #requested(relay: string, peer: string, bytes: Uint8Array): Promise<void> {
    if (!this.#table.mayRequest(relay, peer) || this.#verified.has(relay + peer)) return
    this.#verified.add(relay + peer)
    const number = await verifyRequest(this.#host, peer, relay, bytes)
    if (number === undefined) this.#host.dropped('malformed')
    else this.#table.requested(relay, peer, number)
  }

  #forward(
    from: string,
    { peer: to, isRequest, bytes }: Extract<RelayFrame, { kind: 'relayTo' }>,
  ): void {
    if (!this.#offered.get(from)?.some(({ peer }) => peer === to))
      return this.#host.dropped('unknown-peer')
    if (!this.#queue.push({ from, to, isRequest, bytes })) this.#host.dropped('over-window')
    if (this.#drainTimer === undefined) this.#drain()
  }

  #drain(): void {
    const shift = () => this.#queue.shift((to) => this.#traffic.mayForward(to))
    for (let next = shift(); next !== undefined; next = shift()) {
      const frame = { ...next, kind: 'relayFrom', peer: next.from } as const
      this.#forwardedBytes += frame.bytes.length
      void this.#traffic
        .send(endpointOf(frame.to), frame, { forOthers: true })
        .then(() => this.#queue.settled(frame))
    }
    this.#drainTimer = this.#queue.isEmpty ? undefined : setTimeout(() => this.#drain(), DRAIN_MS)
  }

  #tick(): void {
    const members =
      this.#settings.roomRelays === 'on' ? this.#members() : new Map<string, RoomMember>()
    this.#verified.clear()
    this.#table.tick(members, nowMs(), Math.random)
    this.#offer(this.#settings.relay === 'on' && isRelayPeer(this.#settings) ? members.keys() : [])
    for (const [peer, { circuit, end }] of this.#paths)
      if (this.#table.circuits.get(peer) !== circuit && this.#paths.delete(peer))
        end?.close(members.get(peer)?.isCutOff)
    for (const [peer, circuit] of this.#table.circuits) {
      const send = (bytes: Uint8Array, isRequest = false) =>
        this.#traffic.sendNow(endpointOf(circuit.relay), {
          kind: 'relayTo',
          peer,
          isRequest,
          bytes,
        })
      // Signals are not authenticated, so they never go through the relay, which could forge them.
      const forward = (as: string, bytes: Uint8Array) => as === 'relay' && send(bytes)
      // The request is repeated until the peer answers.
      if (
        keyOf(this.#host.self) < peer &&
        (!this.#paths.has(peer) || circuit.probedAtMs !== undefined)
      )
        void signRequest(this.#host, peer, circuit).then((request) => send(request, true))
      const path = this.#paths.get(peer) ?? {
        circuit,
        end: this.#host.links.openCircuit(endpointOf(peer), forward, true),
      }
      this.#paths.set(peer, path)
      if (circuit.probedAtMs !== undefined) continue
      circuit.probedAtMs = nowMs()
      const answered = () => {
        if (this.#paths.get(peer) !== path) return // The probe may have taken a later circuit.
        this.#table.answered(circuit)
        path.end?.confirm(() => Object.assign(circuit, { isStalled: true }))
      }
      // A failure needs no handling here, because the table notices that the probe stays
      // unanswered.
      this.#host
        .send(endpointOf(peer), encodeFrame({ kind: 'probe' }), { mayHandshake: true })
        .then(answered, () => {})
    }
  }

  #offer(neighbours: Iterable<string>): void {
    const load = Math.min(
      1,
      (8 * this.#forwardedBytes) / RELAY_TICK_MS / this.#settings.forwardKbps,
    )
    this.#forwardedBytes = 0
    this.#offered.clear()
    for (const neighbour of neighbours) {
      const routes = this.#table.routesFor(neighbour)
      const offer = { kind: 'relayOffer', load, routes, region: this.#table.region } as const
      this.#offered.set(neighbour, routes)
      if (routes.length > 0) void this.#traffic.sendNow(endpointOf(neighbour), offer)
    }
  }

  #members(): Map<string, RoomMember> {
    const { rooms, links } = this.#host
    const members = new Map<string, RoomMember>()
    for (const room of rooms.all)
      for (const member of room.members) {
        const { roundTripMs, receivedAtMs = Number.NEGATIVE_INFINITY } = links.of(member) ?? {}
        const { rooms: others = [], isCutOff = true } = members.get(keyOf(member)) ?? {}
        const directMs = nowMs() - receivedAtMs < this.#settings.suspectMs ? roundTripMs : undefined
        const state = {
          rooms: [...others, room.name],
          isCutOff: isCutOff && room.isCutOff(member),
          directMs,
        }
        members.set(keyOf(member), { ...state, ...links.qualityOf(member) })
      }
    return members
  }
}
