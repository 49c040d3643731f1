// The list of edges that failover (failover.ts) chooses from. The failover machine knows each edge
// by its index in this list, so an entry never moves. It can only be replaced by another edge.

import { rendezvousOrder } from '../../../protocol/core/base/rendezvous-hash.ts'
import {
  DISCOVERED_EDGES_MAX,
  EDGES_MAX,
  REFERRED_EDGES_TRIED_MAX,
} from '../../../protocol/core/failover/limits.ts'
import { type FailoverInput, WITHDRAWN_RANK } from '../../../protocol/core/failover/types.ts'
import { loadAdvertisedEdges } from './discovered-edges.ts'
import { Edge } from './edge.ts'
import type { EdgeClient } from './edge-client.ts'

export interface Candidate {
  readonly edge: Edge
  /** The application configures edges, those advertise others, and peers recommend yet more. */
  readonly source: 'configured' | 'advertised' | 'recommended'
}

/** An edge that peers recommend ranks below all those that are configured or advertised. */
const FIRST_RECOMMENDED_RANK = 1_000

/** Resolves to the edges that the configured ones have advertised, in order of preference. */
export async function findAdvertised(
  configured: readonly Edge[],
  client: EdgeClient,
): Promise<Candidate[]> {
  const storedLists = await Promise.all(configured.map(loadAdvertisedEdges))
  const isConfigured = (url: string) => configured.some((edge) => edge.url.href === url)
  const urls = [...new Set(storedLists.flat())].filter((url) => !isConfigured(url))

  // Rendezvous hashing orders the edges by the network's name. All clients that have lost the same
  // edges therefore choose the same replacement, and meet again there.
  const countMax = Math.min(DISCOVERED_EDGES_MAX, EDGES_MAX - configured.length)
  return rendezvousOrder(urls, client.network)
    .slice(0, countMax)
    .map((url) => ({ edge: new Edge(new URL(url), client), source: 'advertised' }))
}

export class CandidateList {
  readonly #candidates: Candidate[]
  readonly #notifyMachine: (input: FailoverInput) => void

  constructor(candidates: Candidate[], notifyMachine: (input: FailoverInput) => void) {
    this.#candidates = candidates
    this.#notifyMachine = notifyMachine
  }

  get all(): readonly Candidate[] {
    return this.#candidates
  }

  edgeAt(index: number): Edge {
    return (this.#candidates[index] as Candidate).edge
  }

  /**
   * Sets the edges that peers recommend, best first. One that is no longer recommended stays in the
   * list as withdrawn, until a new one needs its place. The edge in use is never replaced.
   */
  setRecommended(urls: readonly string[], edgeInUse: Edge): void {
    const hasOtherSource = (url: string) =>
      this.#candidates.some(({ edge, source }) => edge.url.href === url && source !== 'recommended')
    const wanted = urls.filter((url) => !hasOtherSource(url)).slice(0, REFERRED_EDGES_TRIED_MAX)

    for (const url of wanted) {
      const isKnown = this.#candidates.some(({ edge }) => edge.url.href === url)
      const index = isKnown ? undefined : this.#findPlace(wanted, edgeInUse)

      if (index !== undefined) {
        const edge = new Edge(new URL(url), edgeInUse.client)
        this.#candidates[index] = { edge, source: 'recommended' }
        this.#notifyMachine({ kind: 'edgeAdded', edge: index, rank: FIRST_RECOMMENDED_RANK })
      }
    }

    this.#rankRecommended(wanted)
  }

  /** Returns the index for a newly recommended edge, or undefined if there is no room for it. */
  #findPlace(wanted: readonly string[], edgeInUse: Edge): number | undefined {
    const recommended = this.#candidates.filter(({ source }) => source === 'recommended')
    if (recommended.length < REFERRED_EDGES_TRIED_MAX && this.#candidates.length < EDGES_MAX) {
      return this.#candidates.length
    }

    const replaceable = recommended.find(
      ({ edge }) => edge !== edgeInUse && !wanted.includes(edge.url.href),
    )
    return replaceable && this.#candidates.indexOf(replaceable)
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
