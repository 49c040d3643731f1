// The network of the demo: a local edge, and Node peers in three tiers that all subscribe to one
// topic. The peers use only the package's entry points, which are imported from source here
// (client/node.ts is `waypost/node`, for example). Everything is stored in a temporary folder, so
// each run starts from nothing.

import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { newSecret } from '../../cli/dev-vars.ts'
import type { RunningWorker } from '../../cli/local-edge/miniflare.ts'
import { type ConnectionSettings, configure } from '../../client/features/connections/index.ts'
import { openTopic, type Topic } from '../../client/features/topics/index.ts'
import type { ReadyWaypost } from '../../client/index.ts'
import { createClient, type NodeOptions, nodeStatus } from '../../client/node.ts'
import type { Tier, TourPeer } from '../../dashboard/tour/state.ts'
import { startPackagedEdge } from './edge.ts'
import { DEADLINE_MS } from './narrator.ts'
import { ONION_NETWORK, type OnionProcess, startOnionProcess } from './onion.ts'

/** Options for calls whose default timeout of 30 s may be too short on a busy machine. */
export const PATIENT = { timeoutMs: DEADLINE_MS }

/**
 * Desktops and phones stand in for browsers, so they open no TCP port. Phones keep three links, as
 * they do in a browser.
 */
export const TIERS = {
  server: { count: 4, settings: {} },
  desktop: { count: 4, settings: {} },
  phone: { count: 16, settings: { mode: 'light', linksMin: 2, linksMax: 3 } },
} as const satisfies Record<Tier, { count: number; settings: Partial<ConnectionSettings> }>

/**
 * All peers share one thread here, which adds to the round trips that they measure. So a cluster
 * may be much wider than the default of 50 ms, and links ping less often and are more patient.
 */
const SHARED_SETTINGS = {
  clusters: 'on',
  clusterDiameterMs: 10_000,
  pingIntervalMs: 10_000,
  suspectMs: 20_000,
  failMs: 60_000,
} as const

/**
 * The peers that exchange mail. They have persistent identities, so they keep their ids when they
 * restart.
 */
export const CORRESPONDENTS = ['desktop-1', 'phone-1']

const TALK_EVERY_MS = 2_000
/** How long the peers get to say goodbye when the demo stops. */
const CLOSE_MS_MAX = 5_000

export interface DemoPeer {
  readonly name: string
  readonly tier: Tier
  readonly waypost: ReadyWaypost
  readonly news: Topic<string>
  /** How each message of the topic arrived. */
  readonly received: Map<string, 'relay' | 'direct'>
}

export class Network {
  readonly url: string
  readonly adminToken = newSecret()
  /** The peers that are online. */
  readonly peers: DemoPeer[] = []
  /** The name of every client that has connected. The edge knows only their ids. */
  readonly names: TourPeer[] = []
  readonly port: number
  /** The peers of the last step, which start together with the edge. */
  onionProcess: OnionProcess | undefined
  readonly #passSecret = newSecret()
  readonly #folder = mkdtempSync(join(tmpdir(), 'waypost-demo-'))
  readonly #clients: ReadyWaypost[] = []
  #edge: RunningWorker | undefined
  #talking: NodeJS.Timeout | undefined

  constructor(port: number) {
    this.port = port
    this.url = `http://localhost:${port}`
  }

  /**
   * Starts the package's edge in Miniflare. After a restart, it has the same secrets
   * and stored data.
   */
  async startEdge(): Promise<void> {
    const stateFolder = join(this.#folder, 'edge')
    mkdirSync(stateFolder, { recursive: true })

    const vars = {
      PASS_SECRET: this.#passSecret,
      ADMIN_TOKEN: this.adminToken,
      FEATURES: '*',
      NETWORKS: `default,${ONION_NETWORK}`,
      AGREEMENT_ROOMS: 'servers',
      // The dashboard shows the network without a token, and is a few seconds behind it instead of
      // a few minutes.
      NETWORK_VIEW: 'open',
      REPORT_EVERY_MS: 5_000,
      // Peers on one machine need no STUN server, so the demo works without the internet.
      ICE_SERVERS: '[]',
    }

    this.#edge = await startPackagedEdge(this.port, stateFolder, vars)
    this.onionProcess ??= startOnionProcess(this.url)
  }

  /** Ends the edge's process with SIGKILL, so that it cannot warn anyone. */
  async killEdge(): Promise<void> {
    await this.#edge?.stop()
  }

  /** Sends a request to the edge's HTTP API as its administrator. With a body, it is a POST. */
  async request<Answer>(path: string, body?: object): Promise<Answer> {
    const response = await fetch(`${this.url}${path}`, {
      headers: { Authorization: `Bearer ${this.adminToken}`, 'Content-Type': 'application/json' },
      ...(body && { method: 'POST', body: JSON.stringify(body) }),
    })
    if (!response.ok) {
      throw new Error(`${path} answered ${response.status}: ${await response.text()}`)
    }

    return (await response.json()) as Answer
  }

  /** Connects a client that is closed when the demo stops. */
  async connect(
    label: Omit<TourPeer, 'id'>,
    options: Partial<NodeOptions> = {},
  ): Promise<ReadyWaypost> {
    const directory = join(this.#folder, 'identities')
    const waypost = await createClient({ edge: this.url, directory, ...options }).ready
    this.#clients.push(waypost)
    this.names.push({ id: waypost.id, ...label })

    return waypost
  }

  /**
   * Subscribes ten listeners without direct links while `action` runs. A topic with fewer than ten
   * subscribers is a full mesh, and stays one for a minute after it has grown. Without the
   * listeners, the first peers would therefore connect to all later ones, which is more than one
   * thread can carry on a slow machine.
   */
  async withListeners(action: () => Promise<void>): Promise<void> {
    const listeners = await Promise.all(
      Array.from({ length: 10 }, () => this.connect({ name: 'listener' }, { relayOnly: true })),
    )
    await Promise.all(listeners.map((each) => openTopic(each, 'news', PATIENT).ready))
    await action()
    await Promise.all(listeners.map((each) => each.close()))
  }

  /** Brings a peer online. */
  async start(tier: Tier, name: string): Promise<DemoPeer> {
    // WebRTC is an optional dependency in Node. Where it is missing, all tiers use TCP.
    const tcp = tier === 'server' || nodeStatus(this.first('server').waypost).webrtc !== 'on'
    const waypost = await this.connect(
      { name, tier },
      {
        tcp,
        ...(CORRESPONDENTS.includes(name) && { identity: name }),
      },
    )

    await configure(waypost, { ...SHARED_SETTINGS, ...TIERS[tier].settings })
    const news = await openTopic<string>(waypost, 'news', { ...PATIENT, mesh: true }).ready
    const peer: DemoPeer = { name, tier, waypost, news, received: new Map() }
    news.on('message', (text, { via }) => void peer.received.set(text, via))
    this.peers.push(peer)

    return peer
  }

  async stop(peer: DemoPeer): Promise<void> {
    this.peers.splice(this.peers.indexOf(peer), 1)
    await peer.waypost.close()
  }

  all(tier: Tier): DemoPeer[] {
    return this.peers.filter((peer) => peer.tier === tier)
  }

  first(tier: Tier): DemoPeer {
    return this.all(tier)[0] as DemoPeer
  }

  /**
   * Lets the peers take turns at publishing, so that the dashboard has traffic to show after the
   * tour.
   */
  keepTalking(): void {
    let turn = 0
    this.#talking = setInterval(() => {
      const { name, news } = this.peers[turn++ % this.peers.length] as DemoPeer
      news.send(`${name} is still here.`).catch((error: Error) => {
        if (this.#talking !== undefined) {
          console.log(`${name} could not publish: ${error.message}`)
        }
      })
    }, TALK_EVERY_MS)
  }

  async close(): Promise<void> {
    clearInterval(this.#talking)
    this.#talking = undefined
    await this.onionProcess?.close()
    await Promise.race([
      Promise.allSettled(this.#clients.map((each) => each.close())),
      sleep(CLOSE_MS_MAX),
    ])
    await this.killEdge()
    rmSync(this.#folder, { recursive: true, force: true, maxRetries: 3 })
  }
}

/** The parts of a client's diagnostic report that the tour shows. */
interface Report {
  readonly mail?: { readonly state: string }
  readonly connections?: {
    readonly overlays: readonly {
      readonly neighbours: number
      readonly cluster?: { readonly hubs: string[] }
    }[]
  }
}

export const reportOf = ({ waypost }: DemoPeer) => waypost.status().report as Report
export const neighboursOf = (peer: DemoPeer) =>
  reportOf(peer).connections?.overlays[0]?.neighbours ?? 0
export const hubsOf = (peer: DemoPeer) =>
  reportOf(peer).connections?.overlays[0]?.cluster?.hubs ?? []
export const directLinksOf = ({ waypost }: DemoPeer) => nodeStatus(waypost).connections
