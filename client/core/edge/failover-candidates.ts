// The list of edges that failover (failover.ts) chooses from. The failover machine knows each edge
// by its index in this list, so an entry never moves. It can only be replaced by another edge.
//
// An edge is in the list for one of three reasons. It is *configured* if the application has passed
// it to `createClient()`, *advertised* if a configured edge has named it, and *recommended* if a
// peer has. The machine treats the last two alike, and calls them *discovered*.

import { rendezvousOrder } from '../../../protocol/core/base/rendezvous-hash.ts'
import {
  ADVERTISED_EDGES_MAX,
  EDGES_MAX,
  RECOMMENDED_EDGES_TRIED_MAX,
} from '../../../protocol/core/failover/limits.ts'
import { type FailoverInput, WITHDRAWN_RANK } from '../../../protocol/core/failover/types.ts'
import { loadAdvertisedEdges } from './discovered-edges.ts'
import { Edge } from './edge.ts'
import type { EdgeClient } from './edge-client.ts'

export interface EdgeCandidate {
  readonly edge: Edge
  readonly source: 'configured' | 'advertised' | 'recommended'
}

/** An edge that peers recommend ranks below all those that are configured or advertised. */
const FIRST_RECOMMENDED_RANK = 1_000

/** Resolves to the edges that the configured ones have advertised, in order of preference. */
export async function findAdvertised(
  configured: readonly Edge[],
  client: EdgeClient,
): Promise<EdgeCandidate[]> {
  const storedLists = await Promise.all(configured.map(loadAdvertisedEdges))
  const isConfigured = (url: string) => configured.some((edge) => edge.url.href === url)
  const urls = [...new Set(storedLists.flat())].filter((url) => !isConfigured(url))

  // Rendezvous hashing orders the edges by the network's name. All clients that have lost the same
  // edges therefore choose the same replacement, and meet again there.
  const countMax = Math.min(ADVERTISED_EDGES_MAX, EDGES_MAX - configured.length)
  return rendezvousOrder(urls, client.network)
    .slice(0, countMax)
    .map((url) => ({ edge: new Edge(new URL(url), client), source: 'advertised' }))
}

export class CandidateList {
  readonly #candidates: EdgeCandidate[]
  readonly #notifyMachine: (input: FailoverInput) => void

  constructor(candidates: EdgeCandidate[], notifyMachine: (input: FailoverInput) => void) {
    this.#candidates = candidates
    this.#notifyMachine = notifyMachine
  }

  get all(): readonly EdgeCandidate[] {
    return this.#candidates
  }

  edgeAt(index: number): Edge {
    return (this.#candidates[index] as EdgeCandidate).edge
  }

  /**
   * Sets the edges that peers recommend, best first. One that is no longer recommended stays in the
   * list as withdrawn, until a new one needs its place. The edge in use is never replaced.
   */
  setRecommended(urls: readonly string[], edgeInUse: Edge): void {
    const wanted = urls
      .filter((url) => !this.#isConfiguredOrAdvertised(url))
      .slice(0, RECOMMENDED_EDGES_TRIED_MAX)

    for (const url of wanted) {
      if (this.#find(url) === undefined) {
        this.#addIfThereIsRoom(url, wanted, edgeInUse)
      }
    }

    this.#rankRecommended(wanted)
  }

  #find(url: string): EdgeCandidate | undefined {
    return this.#candidates.find(({ edge }) => edge.url.href === url)
  }

  #isConfiguredOrAdvertised(url: string): boolean {
    const source = this.#find(url)?.source
    return source === 'configured' || source === 'advertised'
  }

  #addIfThereIsRoom(url: string, wanted: readonly string[], edgeInUse: Edge): void {
    const index = this.#findPlace(wanted, edgeInUse)
    if (index === undefined) {
      return
    }

    const newEdge = new Edge(new URL(url), edgeInUse.client)
    this.#candidates[index] = { edge: newEdge, source: 'recommended' }
    this.#notifyMachine({ kind: 'edgeAdded', edge: index, rank: FIRST_RECOMMENDED_RANK })
  }

  /** Returns the end of the list if it may grow, or else the index of a withdrawn edge, if any. */
  #findPlace(wanted: readonly string[], edgeInUse: Edge): number | undefined {
    const recommended = this.#candidates.filter(({ source }) => source === 'recommended')
    const mayGrow =
      recommended.length < RECOMMENDED_EDGES_TRIED_MAX && this.#candidates.length < EDGES_MAX
    if (mayGrow) {
      return this.#candidates.length
    }

    const withdrawn = recommended.find(
      ({ edge }) => edge !== edgeInUse && !wanted.includes(edge.url.href),
    )
    return withdrawn === undefined ? undefined : this.#candidates.indexOf(withdrawn)
  }

  #rankRecommended(wanted: readonly string[]): void {
    for (const [index, { edge, source }] of this.#candidates.entries()) {
      if (source === 'recommended') {
        const position = wanted.indexOf(edge.url.href)
        const rank = position < 0 ? WITHDRAWN_RANK : FIRST_RECOMMENDED_RANK + position
        this.#notifyMachine({ kind: 'rankChanged', edge: index, rank })
      }
    }
  }
}
