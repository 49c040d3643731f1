// Exchanges network profiles with one peer, and uses them to decide whether to skip a direct
// attempt, and which TURN server to use. negotiation.ts reports the start and end of each attempt,
// and passes on the peer's profiles. See protocol/core/webrtc/paths/README.md.
//
// A *profile* describes a client's network: the type of its NAT, a hash of its public address (its
// *site*), and what it knows about TURN servers. An *attempt* is one try to connect directly.

import { EXPLORED_SHARE, PROBE_DELAY_MS } from '../../../protocol/core/webrtc/paths/limits.ts'
import {
  encodeProfile,
  type Profile,
  type SkipReason,
  skipReason,
} from '../../../protocol/core/webrtc/paths/profile.ts'
import { type Alarm, nowMs, setAlarm } from '../base/clock.ts'
import type { AttemptReporter } from './attempt-reports.ts'
import type { IceServers } from './ice-servers.ts'
import type { LocalNetwork } from './local-network.ts'
import { TurnChoice } from './turn-choice.ts'

export interface ProfileOptions {
  /** True on exactly one side. The other side is the *leader*, which decides for both peers. */
  readonly polite: boolean
  readonly servers: IceServers
  readonly network: LocalNetwork
  readonly reportAttempt: AttemptReporter
}

type AttemptOutcome = 'opened' | 'failed'

/** The link to the peer. */
interface ProfileLink {
  readonly connectionId: string
  sendSignal(payload: Uint8Array): void
}

/** The negotiation, whose attempts we observe and steer. */
interface ProfileHost {
  isAttempting(): boolean
  /** Ends the current attempt. */
  skip(reason: SkipReason): void
  /** Called on the leader, once the peers have agreed on `turnServer`. */
  onTurnChosen(): void
}

export class ProfileExchange {
  readonly #link: ProfileLink
  readonly #host: ProfileHost
  readonly #network: LocalNetwork
  readonly #reportAttempt: AttemptReporter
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
  #measurementAlarm: Alarm | undefined

  constructor(link: ProfileLink, options: ProfileOptions, host: ProfileHost) {
    this.#link = link
    this.#host = host
    this.#network = options.network
    this.#reportAttempt = options.reportAttempt
    this.#isLeader = !options.polite

    // The callback runs once we have timed the TURN servers, and the peer needs those times.
    this.#turnChoice = new TurnChoice(options.servers, options.network, () => {
      this.#sendProfile()
      this.#actOnProfiles()
    })
  }

  /** The TURN server that the peers have chosen, if any. */
  get turnServer(): string | undefined {
    return this.#turnChoice.turnServer
  }

  /**
   * Called before we send the offer or answer for an attempt. The first NAT measurement needs a
   * connection of its own, which would slow the attempt down, so it starts only when the attempt
   * has ended or is taking long.
   */
  beginAttempt(): void {
    this.#sendProfile()

    const isFirstMeasurement = this.#network.lastKnownNat === undefined
    if (isFirstMeasurement) {
      this.#measurementAlarm ??= setAlarm(nowMs() + PROBE_DELAY_MS, () => this.#measureNat())
    } else {
      this.#measureNat()
    }
  }

  close(): void {
    this.#cancelMeasurement()
  }

  #cancelMeasurement(): void {
    this.#measurementAlarm?.cancel()
    this.#measurementAlarm = undefined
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

  endAttempt(outcome: AttemptOutcome): void {
    const hasOpened = outcome === 'opened'
    this.#firstOutcome ??= outcome
    this.#hasEverOpened ||= hasOpened

    // The chosen TURN server may be down, so from now on each peer uses its nearest ones again.
    if (!hasOpened) {
      this.#turnChoice.forgetServer()
    }

    // The measurement that we have put off can no longer slow the attempt down.
    if (this.#measurementAlarm !== undefined) {
      this.#measureNat()
    }

    this.#actOnProfiles()
  }

  /** Begins the search for the best TURN server, once the connection is known to use TURN. */
  startTurnChoice(): void {
    const hasStarted = this.#turnChoice.start()
    if (hasStarted) {
      this.#sendProfile()
    }
  }

  receive(profile: Profile): void {
    this.#peerProfile = profile

    // A peer that has decided to skip the attempt puts its reason in its profile.
    if (profile.skip !== undefined) {
      return this.#host.skip(profile.skip)
    }

    // The peer has begun to choose a TURN server, and needs our scores.
    if (profile.turnScores !== undefined) {
      this.startTurnChoice()
    }

    this.#actOnProfiles()
  }

  /**
   * If the attempt is expected to fail, ends it, notifies the peer and returns true. Peers that
   * were connected before always try again.
   */
  tryToSkip(): boolean {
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
    this.#host.skip(reason)

    return true
  }

  /** Takes every step that the two profiles now allow. It is called whenever we learn something. */
  #actOnProfiles(): void {
    if (this.#host.isAttempting()) {
      this.tryToSkip()
    }

    // The outcome of the first attempt goes into the edge's statistics. The reporter ignores it
    // until both profiles are complete, and ignores any repetition after that.
    if (this.#isLeader && this.#firstOutcome !== undefined) {
      const hasOpened = this.#firstOutcome === 'opened'
      const { connectionId } = this.#link
      this.#reportAttempt(this.#network.profile, this.#peerProfile, connectionId, hasOpened)
    }

    // A TURN server is chosen once both profiles have the scores and the times of the servers.
    const hasChosenTurn = this.#turnChoice.advance(this.#peerProfile)
    if (hasChosenTurn && this.#isLeader) {
      this.#host.onTurnChosen()
    }
  }

  #sendProfile(skip?: SkipReason): void {
    const profile = { ...this.#network.profile, skip, ...this.#turnChoice.profile }

    // The peer needs our site to skip an attempt, and our scores to choose a TURN server.
    const isUseful = profile.site !== undefined || profile.turnScores !== undefined

    // If the peer has an earlier profile, even an empty one must replace it, as it may be outdated.
    if (isUseful || this.#lastSentProfile !== undefined) {
      this.#link.sendSignal(encodeProfile(profile))
      this.#lastSentProfile = profile
    }
  }
}
