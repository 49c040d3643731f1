// Sixteen real clients in one device, for the Gossip and DHT pages. This class knows the links
// between them, and can cut off their edge. Everything here is what the clients report.

import type { BaseWaypost } from '../../client/index.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import type { Topology, TopologyLink, TopologyPeer } from '../monitoring/responses.ts'
import { openDevice } from '../playground/open-device.ts'
import type { Device } from './device/main.ts'

/** In a much smaller group, nearly everyone has a link to everyone. */
export const NAMES = 'Ada Bob Cleo Dev Emi Finn Gus Hana Ivo Jo Kai Lea Max Nia Omar Pia'.split(' ')
/** A peer counts as linked once it has this many direct links. */
const LINKS_MIN = 3

/** If the browser or the network blocks WebRTC, we start without direct links after this long. */
const LINKING_MS_MAX = 40_000
/** The links count as settled once their number has stayed the same for this long. */
const SETTLED_MS = 1_000

export interface Peer {
  readonly name: string
  readonly waypost: BaseWaypost
}

const isLinked = ({ waypost }: Peer) =>
  waypost.status().links.filter(({ via }) => via === 'direct').length >= LINKS_MIN

export abstract class PeerGroup<Member extends Peer = Peer> {
  isEdgeCut = false
  problem: string | undefined
  protected readonly onChange: () => void
  protected peers: readonly Member[] = []
  #device: Device | undefined

  constructor(onChange: () => void) {
    this.onChange = onChange
  }

  /** Starts a peer's client in the device. */
  protected abstract createPeer(name: string, device: Device, edge: string): Member
  /** Resolves once the page has shown its first result. */
  protected abstract begin(signal: AbortSignal): Promise<void>
  protected abstract isOnline(peer: Member): boolean
  /** True if the peer has the message or the record that the page is about. */
  protected abstract isHighlighted(peer: Member): boolean

  /** The signal removes the peers, with all their connections. */
  async start(signal: AbortSignal): Promise<void> {
    try {
      const device = await openDevice<Device>('mesh-device.js', 'peers', signal)
      const edge = new URL('.', location.href).href
      this.#device = device
      this.peers = NAMES.map((name) => this.createPeer(name, device, edge))

      for (const { waypost } of this.peers) {
        waypost.on('status', this.onChange)
      }

      await this.begin(signal)
    } catch (error) {
      if (!signal.aborted) {
        this.showProblem('The peers could not start', error)
      }
    }
  }

  /** Waits until these peers are linked, and the links have settled. */
  protected async untilLinked(peers: readonly Member[], signal: AbortSignal): Promise<void> {
    const giveUpAtMs = performance.now() + LINKING_MS_MAX
    let countBefore: number

    do {
      countBefore = this.directLinkCount
      await sleep(SETTLED_MS, signal)
    } while (
      (!peers.every(isLinked) || countBefore !== this.directLinkCount) &&
      performance.now() < giveUpAtMs
    )
  }

  /** Cuts all connections to the edge, or restores them. */
  toggleEdge(): void {
    this.isEdgeCut = !this.isEdgeCut
    this.#device?.network.setReach({ edge: !this.isEdgeCut, peers: true })
    this.onChange()
  }

  protected findPeer(name: string): Member {
    return this.peers[NAMES.indexOf(name)] as Member
  }

  protected showProblem(what: string, error: unknown): void {
    this.problem = `${what}: ${(error as Error).message}`
    this.onChange()
  }

  // ---- the graph --------------------------------------------------------------------------------

  /** The number of peers that are connected to the edge. */
  get onlineCount(): number {
    return this.peers.filter((peer) => this.isOnline(peer)).length
  }

  get linkedCount(): number {
    return this.peers.filter(isLinked).length
  }

  get directLinkCount(): number {
    return this.#listLinks().filter(({ path }) => path === 'direct').length
  }

  /**
   * The peers that reach the edge are drawn as the members of a room, which gives them an outline.
   * We know no regions or times of joining.
   */
  get topology(): Topology {
    const peers = this.peers.map(
      (peer): TopologyPeer => ({
        id: peer.name,
        name: peer.name,
        isHighlighted: this.isHighlighted(peer),
        rooms: this.isOnline(peer) ? [0] : [],
        region: 'unknown',
        sinceMs: 0,
      }),
    )

    return {
      peers,
      rooms: [
        { id: 0, name: 'Connected to your edge', members: this.onlineCount, region: 'unknown' },
      ],
      links: this.#listLinks(),
      atMs: Date.now(),
      truncated: false,
    }
  }

  /** A link counts once both ends can use it, and as direct once both ends say so. */
  #listLinks(): TopologyLink[] {
    const linksByPeer = this.peers.map(({ waypost }) => waypost.status().links)
    const findLink = (from: number, to: number) =>
      linksByPeer[from]?.find(({ peer, via }) => peer === this.peers[to]?.waypost.id && via)

    const links: TopologyLink[] = []
    for (let a = 0; a < linksByPeer.length; a++) {
      for (let b = a + 1; b < linksByPeer.length; b++) {
        const [there, back] = [findLink(a, b), findLink(b, a)]
        if (there !== undefined && back !== undefined) {
          const path = there.via === 'direct' && back.via === 'direct' ? 'direct' : 'relay'
          links.push({ a, b, path, rttMs: there.roundTripMs ?? null })
        }
      }
    }

    return links
  }
}
