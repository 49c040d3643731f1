// Exchanges network profiles with one peer, and uses them to decide whether to skip a direct
// attempt, and which TURN server to use. The core reports the start and end of each attempt,
// and passes on the peer's profiles. See protocol/features/connections/paths/README.md.

import { NEVER } from '../../../../protocol/core/base/units.ts'
import { parseTurnServers, type TurnServer } from '../../../../protocol/core/edge/bootstrap.ts'
import type { DirectWatch } from '../../../../protocol/core/link/direct-watch.ts'
import type { SkipReason } from '../../../../protocol/core/webrtc/negotiation/machine.ts'
import {
  EXPLORED_SHARE,
  PROBE_DELAY_MS,
  RELAY_CENTS,
} from '../../../../protocol/core/webrtc/paths/limits.ts'
import { PathMonitor } from '../../../../protocol/features/connections/paths/path-monitor.ts'
import {
  fastestServer,
  type PerServer,
  type Profile,
  parseProfile,
  serversToTime,
  skipReason,
} from '../../../../protocol/features/connections/paths/profile.ts'
import type { NegotiationObserver, ObservedNegotiation } from '../../../host/index.ts'
import type { LocalNetwork, Probes } from './probes.ts'

type AttemptOutcome = 'opened' | 'unreachable'

export class ProfileExchange implements NegotiationObserver {
  readonly #negotiation: ObservedNegotiation
  readonly #network: LocalNetwork
  readonly #probes: Probes
  /** True on the side that decides for both peers. */
  readonly #isLeader: boolean
  /**
   * The edge keeps statistics on which kinds of networks can connect to each other. A small share
   * of links ignore them and try anyway, so that the statistics stay current.
   */
  readonly #ignoresStatistics = Math.random() < EXPLORED_SHARE
  #peerProfile: Profile = {}
  #lastSentProfile: Profile | undefined
  /** Undefined until the first attempt has ended. */
  #firstOutcome: AttemptOutcome | undefined
  #hasEverOpened = false
  /** Set while the first NAT measurement is being put off. */
  #measurementTimer: ReturnType<typeof setTimeout> | undefined

  /** The fields that we add to our profile. */
  readonly #turnProfile: { turnScores?: PerServer; turnMs?: PerServer } = {}
  #turnStep: 'scoring' | 'timing' | 'done' = 'scoring'
  #turnServer: string | undefined

  constructor(negotiation: ObservedNegotiation, network: LocalNetwork, probes: Probes) {
    this.#negotiation = negotiation
    this.#network = network
    this.#probes = probes
    this.#isLeader = !negotiation.isPolite
  }

  observeLink(direct: DirectWatch): PathMonitor {
    const negotiation = this.#negotiation

    // The edge pays for its relay, so a link that only features use never takes it for its speed.
    const prices = () => {
      const { turnCents, centsMax } = negotiation.shared.servers.prices
      const mayRelay = negotiation.link.isVisible && RELAY_CENTS <= centsMax
      return { direct: negotiation.usesTurn ? turnCents : 0, relay: mayRelay ? RELAY_CENTS : NEVER }
    }

    return new PathMonitor(direct, {
      prices,
      repeatsDatagrams: () => this.#probes.repeatsDatagrams,
    })
  }

  onEvent(event: AttemptOutcome | 'turn' | 'closed'): void {
    if (event === 'closed') {
      this.#cancelMeasurement()
    } else if (event === 'turn') {
      this.#startTurnChoice()
    } else {
      this.#endAttempt(event)
    }
  }

  /**
   * Our profile precedes our offer or answer. The first NAT measurement needs a
   * connection of its own, which would slow the attempt down, so it starts only when the attempt
   * has ended or is taking long.
   */
  beginAttempt(): boolean {
    if (this.#tryToSkip()) {
      return false
    }

    this.#sendProfile()

    // An offer can reach a newcomer before the edge's info, without which it cannot skip.
    void this.#negotiation.shared.servers.requestEdgeInfo().then(() => this.#actOnProfiles())

    const isFirstMeasurement = this.#network.lastKnownNat === undefined
    if (isFirstMeasurement) {
      this.#measurementTimer ??= setTimeout(() => this.#measureNat(), PROBE_DELAY_MS)
    } else {
      this.#measureNat()
    }

    return true
  }

  #cancelMeasurement(): void {
    clearTimeout(this.#measurementTimer)
    this.#measurementTimer = undefined
  }

  #measureNat(): void {
    this.#cancelMeasurement()
    void this.#network.measure().then(() => {
      if (this.#network.profile.nat !== this.#lastSentProfile?.nat) {
        this.#sendProfile()
      }

      this.#actOnProfiles()
    })
  }

  #endAttempt(outcome: AttemptOutcome): void {
    const hasOpened = outcome === 'opened'
    this.#firstOutcome ??= outcome
    this.#hasEverOpened ||= hasOpened

    // The chosen TURN server may be down, so from now on each peer uses its nearest ones again.
    if (!hasOpened) {
      this.#turnServer = undefined
    }

    // The measurement that we have put off can no longer slow the attempt down.
    if (this.#measurementTimer !== undefined) {
      this.#measureNat()
    }

    this.#actOnProfiles()
  }

  receiveProfile(json: string): void {
    const profile = parseProfile(json)
    if (profile === undefined) {
      return this.#negotiation.link.dropped('malformed')
    }

    this.#peerProfile = profile

    // A peer that has decided to skip the attempt puts its reason in its profile.
    if (profile.skip !== undefined) {
      return this.#negotiation.dispatch({ kind: 'skip', reason: profile.skip })
    }

    // The peer has begun to choose a TURN server, and needs our scores.
    if (profile.turnScores !== undefined) {
      this.#startTurnChoice()
    }

    this.#actOnProfiles()
  }

  /**
   * If the attempt is expected to fail, ends it, notifies the peer and returns true. Peers that
   * were connected before always try again.
   */
  #tryToSkip(): boolean {
    if (this.#hasEverOpened) {
      return false
    }

    // Either side may skip an attempt that cannot work. The leader also skips those that
    // rarely work according to the edge's statistics.
    const usesStatistics = this.#isLeader && !this.#ignoresStatistics
    const rarelyWorking = usesStatistics ? this.#network.rarelyWorking : []
    const reason = skipReason(this.#network.profile, this.#peerProfile, rarelyWorking)
    if (reason === undefined) {
      return false
    }

    void this.#network.measure() // The next attempt must not rely on an old measurement.
    this.#sendProfile(reason)
    this.#negotiation.dispatch({ kind: 'skip', reason })

    return true
  }

  /** Takes every step that the two profiles now allow. It is called whenever we learn something. */
  #actOnProfiles(): void {
    if (this.#negotiation.state === 'attempting') {
      this.#tryToSkip()
    }

    // The outcome of the first attempt goes into the edge's statistics. The reporter ignores it
    // until both profiles are complete, and ignores any repetition after that.
    if (this.#isLeader && this.#firstOutcome !== undefined) {
      const hasOpened = this.#firstOutcome === 'opened'
      const { connectionId } = this.#negotiation.link
      this.#probes.reportAttempt(this.#network.profile, this.#peerProfile, connectionId, hasOpened)
    }

    // A TURN server is chosen once both profiles have the scores and the times of the servers.
    const hasChosenTurn = this.#advanceTurnChoice()
    if (hasChosenTurn && this.#isLeader && this.#negotiation.usesTurn) {
      this.#negotiation.dispatch({ kind: 'replace', inMs: 0 })
    }
  }

  #sendProfile(skip?: SkipReason): void {
    const profile = { ...this.#network.profile, skip, ...this.#turnProfile }

    // The peer needs our site to skip an attempt, and our scores to choose a TURN server.
    const isUseful = profile.site !== undefined || profile.turnScores !== undefined

    // If the peer has an earlier profile, even an empty one must replace it, as it may be outdated.
    if (isUseful || this.#lastSentProfile !== undefined) {
      this.#negotiation.sendSignal({ kind: 'profile', json: JSON.stringify(profile) })
      this.#lastSentProfile = profile
    }
  }

  // ---- the choice of a TURN server --------------------------------------------------------------

  /** The host name of the chosen server. While it is undefined, each peer uses its nearest ones. */
  get turnServer(): string | undefined {
    return this.#turnServer
  }

  /** The ICE servers without any other TURN server than the chosen one, if there is one. */
  get iceServers(): RTCIceServer[] | undefined {
    const chosen = this.#turnServers.find(({ host }) => host === this.#turnServer)
    return chosen && [...this.#negotiation.shared.servers.stun, chosen.server as RTCIceServer]
  }

  get #turnServers(): readonly TurnServer[] {
    return parseTurnServers(this.#negotiation.shared.servers.credentials?.turnServers)
  }

  /**
   * Begins the search for the best TURN server, once the connection is known to use TURN. The peers
   * exchange their scores, time the servers with the best combined ones, exchange those times, and
   * pick the lowest combined time, which is the same on both sides. They choose only once.
   */
  #startTurnChoice(): void {
    const turnServers = this.#turnServers
    if (this.#turnProfile.turnScores !== undefined || turnServers.length < 2) {
      return
    }

    this.#turnProfile.turnScores = Object.fromEntries(
      turnServers.map(({ host, score }) => [host, score]),
    )
    this.#sendProfile()
  }

  /** Takes the next step if both sides are ready for it. Returns true if it has chosen a server. */
  #advanceTurnChoice(): boolean {
    const peer = this.#peerProfile
    const { turnScores, turnMs } = this.#turnProfile

    if (this.#turnStep === 'scoring' && turnScores && peer.turnScores) {
      this.#turnStep = 'timing'
      void this.#timeServers(serversToTime(turnScores, peer.turnScores))
    }

    if (this.#turnStep === 'timing' && turnMs && peer.turnMs) {
      this.#turnStep = 'done'
      this.#turnServer = fastestServer(turnMs, peer.turnMs)
      return this.#turnServer !== undefined
    }

    return false
  }

  async #timeServers(hosts: readonly string[]): Promise<void> {
    const servers = this.#turnServers.filter(({ host }) => hosts.includes(host))
    const timings = await Promise.all(
      servers.map(async ({ host, server }) => [host, await this.#network.timeTurn(host, server)]),
    )

    this.#turnProfile.turnMs = Object.fromEntries(timings.filter(([, ms]) => ms !== undefined))

    // The peer needs our times too.
    this.#sendProfile()
    this.#actOnProfiles()
  }
}
