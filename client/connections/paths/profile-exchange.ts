// Exchanges network profiles with one peer, and uses them to decide whether to skip a direct
// attempt, and which TURN server to use. The core reports the start and end of each attempt,
// and passes on the peer's profiles. See protocol/connections/paths/README.md.
//
// A *profile* describes a client's network: the type of its NAT, a hash of its public address (its
// *site*), and what it knows about TURN servers. An *attempt* is one try to connect directly.

import { PathMonitor } from '../../../protocol/connections/paths/path-monitor.ts'
import {
  type Profile,
  parseProfile,
  skipReason,
} from '../../../protocol/connections/paths/profile.ts'
import { NEVER } from '../../../protocol/core/base/units.ts'
import type { DirectWatch } from '../../../protocol/core/link/direct-watch.ts'
import type { SkipReason } from '../../../protocol/core/webrtc/negotiation/machine.ts'
import {
  EXPLORED_SHARE,
  PROBE_DELAY_MS,
  RELAY_CENTS,
} from '../../../protocol/core/webrtc/paths/limits.ts'
import type { NegotiationObserver, ObservedNegotiation } from '../../core/internals.ts'
import type { AttemptReporter } from './attempt-reports.ts'
import type { LocalNetwork } from './local-network.ts'
import { TurnChoice } from './turn-choice.ts'

interface ProfileOptions {
  readonly network: LocalNetwork
  readonly reportAttempt: AttemptReporter
  readonly repeatsDatagrams: () => boolean
}

type AttemptOutcome = 'opened' | 'unreachable'

export class ProfileExchange implements NegotiationObserver {
  readonly #negotiation: ObservedNegotiation
  readonly #repeatsDatagrams: () => boolean
  readonly #network: LocalNetwork
  readonly #reportAttempt: AttemptReporter
  /** True on the side that decides for both peers. */
  readonly #isLeader: boolean
  readonly #turnChoice: TurnChoice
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

  constructor(negotiation: ObservedNegotiation, options: ProfileOptions) {
    this.#negotiation = negotiation
    this.#repeatsDatagrams = options.repeatsDatagrams
    this.#network = options.network
    this.#reportAttempt = options.reportAttempt
    this.#isLeader = !negotiation.isPolite

    // The callback runs once we have timed the TURN servers, and the peer needs those times.
    this.#turnChoice = new TurnChoice(negotiation.shared.servers, options.network, () => {
      this.#sendProfile()
      this.#actOnProfiles()
    })
  }

  /** The TURN server that the peers have chosen, if any. */
  get turnServer(): string | undefined {
    return this.#turnChoice.turnServer
  }

  get iceServers(): RTCIceServer[] | undefined {
    return this.#turnChoice.iceServers
  }

  observeLink(direct: DirectWatch): PathMonitor {
    const negotiation = this.#negotiation

    // The edge pays for its relay, so a link that only features use never takes it for its speed.
    const prices = () => {
      const { turnCents, centsMax } = negotiation.shared.servers.prices
      const mayRelay = negotiation.link.isVisible && RELAY_CENTS <= centsMax
      return { direct: negotiation.usesTurn ? turnCents : 0, relay: mayRelay ? RELAY_CENTS : NEVER }
    }

    return new PathMonitor(direct, { prices, repeatsDatagrams: this.#repeatsDatagrams })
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
      this.#turnChoice.forgetServer()
    }

    // The measurement that we have put off can no longer slow the attempt down.
    if (this.#measurementTimer !== undefined) {
      this.#measureNat()
    }

    this.#actOnProfiles()
  }

  /** Begins the search for the best TURN server, once the connection is known to use TURN. */
  #startTurnChoice(): void {
    const hasStarted = this.#turnChoice.start()
    if (hasStarted) {
      this.#sendProfile()
    }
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
      this.#reportAttempt(this.#network.profile, this.#peerProfile, connectionId, hasOpened)
    }

    // A TURN server is chosen once both profiles have the scores and the times of the servers.
    const hasChosenTurn = this.#turnChoice.advance(this.#peerProfile)
    if (hasChosenTurn && this.#isLeader && this.#negotiation.usesTurn) {
      this.#negotiation.dispatch({ kind: 'replace', inMs: 0 })
    }
  }

  #sendProfile(skip?: SkipReason): void {
    const profile = { ...this.#network.profile, skip, ...this.#turnChoice.profile }

    // The peer needs our site to skip an attempt, and our scores to choose a TURN server.
    const isUseful = profile.site !== undefined || profile.turnScores !== undefined

    // If the peer has an earlier profile, even an empty one must replace it, as it may be outdated.
    if (isUseful || this.#lastSentProfile !== undefined) {
      this.#negotiation.sendSignal({ kind: 'profile', json: JSON.stringify(profile) })
      this.#lastSentProfile = profile
    }
  }
}
