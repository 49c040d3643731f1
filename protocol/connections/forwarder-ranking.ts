// Chooses the best *forwarder*, which is a room member that offers to carry our traffic to a peer
// that we cannot reach. It remembers how well each forwarder has worked.
//
// A forwarder that recently failed to reach a peer is not chosen for that peer while there is one
// that has not. It stays eligible for other peers, because a peer can cause the failure by staying
// silent.

import { BoundedMap } from '../core/base/bounded-map.ts'
import type { Region } from '../core/edge/regions.ts'
import { relayScore } from '../core/edge/relay-score.ts'
import type { PeerId } from '../core/identity/peer-id.ts'
import { parseEndpointKey } from './frames.ts'
import type { ConnectionSettings } from './settings.ts'

/** How long a forwarder is avoided after a failure. */
const AVOID_MS = 60_000
/**
 * A failure halves a forwarder's reputation. Each answered probe moves it this fraction of the way
 * to 1.
 */
const REPUTATION_GAIN = 0.02
const INITIAL_REPUTATION = 0.5
/** Maximum number of peers whose reputation or failures are remembered. */
const PEERS_MAX = 1_000

/** The way to a peer through one forwarder. The latency and the bandwidth cover both hops. */
export interface ForwardingPath {
  /** The forwarder's endpoint key, which combines its peer id and its connection id. */
  readonly forwarder: string
  readonly latencyMs: number
  readonly bandwidthKbps: number
  readonly region: Region | undefined
  /** The fraction of its forwarding limit that the forwarder says is in use. */
  readonly load: number
}

interface Situation {
  readonly strategy: ConnectionSettings['relayStrategy']
  readonly ownRegion: Region | undefined
  /** The regions of the forwarders that we already use. */
  readonly regionsInUse: readonly (Region | undefined)[]
  readonly random: () => number
}

interface Failure {
  readonly forwarderId: PeerId
  readonly atMs: number
}

export class ForwarderRanking {
  /** Keyed by peer id, so that a forwarder cannot clear its record by reloading. */
  readonly #reputations = new BoundedMap<PeerId, number>(PEERS_MAX)
  /** For each peer, the recent failures of forwarders to reach it, oldest first. */
  readonly #failures = new BoundedMap<string, Failure[]>(PEERS_MAX)

  /** Returns how reliable the forwarder has been, from 0 to 1. */
  getReputation(forwarder: string): number {
    return this.#reputations.get(peerIdOf(forwarder)) ?? INITIAL_REPUTATION
  }

  recordSuccess(forwarder: string): void {
    const reputation = this.getReputation(forwarder)
    this.#reputations.set(peerIdOf(forwarder), reputation + REPUTATION_GAIN * (1 - reputation))
  }

  recordFailure(forwarder: string, peer: string, nowMs: number): void {
    const forwarderId = peerIdOf(forwarder)
    this.#reputations.set(forwarderId, this.getReputation(forwarder) / 2)
    this.#failures.set(peer, [...this.#recentFailures(peer, nowMs), { forwarderId, atMs: nowMs }])
  }

  /** If all forwarders have failed recently, the one that failed first gets another chance. */
  chooseForwarder(
    peer: string,
    paths: readonly ForwardingPath[],
    situation: Situation,
    nowMs: number,
  ): string | undefined {
    const failedIds = this.#recentFailures(peer, nowMs).map(({ forwarderId }) => forwarderId)

    // Forwarders report their own latency and load, so a dishonest one can always look best. After
    // a failure we therefore choose at random. Otherwise every forwarder that lies would be tried
    // before the first honest one.
    const strategy = failedIds.length > 0 ? 'random' : situation.strategy

    const candidates = paths.map((path) => ({
      forwarder: path.forwarder,
      // -1 if none, which sorts first.
      lastFailure: failedIds.lastIndexOf(peerIdOf(path.forwarder)),
      preference: preferenceFor(path, { ...situation, strategy }),
      score: this.#score(path, situation.ownRegion),
    }))

    const [best] = candidates.sort(
      (a, b) => a.lastFailure - b.lastFailure || b.preference - a.preference || b.score - a.score,
    )
    return best?.forwarder
  }

  #recentFailures(peer: string, nowMs: number): Failure[] {
    return this.#failures.get(peer)?.filter(({ atMs }) => nowMs - atMs < AVOID_MS) ?? []
  }

  #score(path: ForwardingPath, ownRegion: Region | undefined): number {
    const { forwarder, latencyMs, bandwidthKbps, region, load } = path
    const reliability = this.getReputation(forwarder)

    // An unmeasured and unlimited link has an infinite bandwidth, which we cap to a finite number.
    const bandwidthMbps = Math.min(bandwidthKbps, Number.MAX_SAFE_INTEGER) / 1_000

    return relayScore({ latencyMs, bandwidthMbps, region, load, reliability }, ownRegion)
  }
}

/** A higher value is better. Among equals, the score decides. */
function preferenceFor(
  path: ForwardingPath,
  { strategy, regionsInUse, random }: Situation,
): number {
  switch (strategy) {
    case 'score':
      return 0 // All are equal, which leaves the choice to the score.
    case 'least-loaded':
      return -path.load
    case 'diverse':
      return regionsInUse.includes(path.region) ? 0 : 1
    case 'random':
      return random()
  }
}

function peerIdOf(endpointKey: string): PeerId {
  return parseEndpointKey(endpointKey).id
}
