// Exchanges network profiles with one peer, and uses them to decide whether to skip a direct
// attempt, and which TURN server to use. negotiation.ts reports the start and end of each attempt,
// and passes on the peer's profiles. See protocol/core/webrtc/paths/README.md.
//
// A *profile* describes a client's network: the type of its NAT, a hash of its public address (its
// *site*), and what it knows about TURN servers. An *attempt* is one try to connect directly.

import { EXPLORED_SHARE, PROBE_DELAY_MS } from '../../../protocol/core/webrtc/paths/limits.ts'
import {
  encodeProfile,
  fastestServer,
  type PerServer,
  type Profile,
  type SkipReason,
  serversToTime,
  skipReason,
} from '../../../protocol/core/webrtc/paths/profile.ts'
import { type Alarm, nowMs, setAlarm } from '../base/clock.ts'
import type { IceServers } from './ice-servers.ts'
import type { LocalNetwork } from './local-network.ts'

export interface ProfileListener {
  readonly connectionId: string
  /** True on exactly one side, which makes the decisions on behalf of both peers. */
  readonly isLeader: boolean
  signal(payload: Uint8Array): void
  isAttempting(): boolean
  skip(reason: SkipReason): void
  /** Called on the leader, once the times of both peers have determined `turnServer`. */
  onTurnChosen(): void
}

export class ProfileExchange {
  /**
   * The TURN server that was fastest for both peers. If undefined, each peer uses its nearest
   * servers.
   */
  turnServer: string | undefined
  readonly #network: LocalNetwork
  readonly #servers: IceServers
  readonly #listener: ProfileListener
  /**
   * The edge keeps statistics on which kinds of networks can connect to each other. A small share
   * of links ignore them and try anyway, so that the statistics stay current.
   */
  readonly #triesUnlikelyAttempts = Math.random() < EXPLORED_SHARE
  #peerProfile: Profile = {}
  /**
   * How the edge rates each TURN server for us. Undefined until either peer finds that the
   * connection uses TURN.
   */
  #turnScores: PerServer | undefined
  /** The times that we have measured to the best TURN servers. */
  #turnMs: PerServer | undefined
  #turnState: 'unmeasured' | 'timing' | 'chosen' = 'unmeasured'
  /** Whether the first attempt succeeded. Undefined until it has ended. */
  #hasFirstAttemptOpened: boolean | undefined
  #hasEverOpened = false
  #hasSentProfile = false
  /** The NAT type in our latest profile. */
  #sentNat: Profile['nat']
  /** Set while the first NAT measurement is being put off. */
  #measurementAlarm: Alarm | undefined

  constructor(network: LocalNetwork, servers: IceServers, listener: ProfileListener) {
    this.#network = network
    this.#servers = servers
    this.#listener = listener
  }

  /**
   * Called before we send the offer or answer for an attempt. The first NAT measurement needs a
   * connection of its own, which would slow the attempt down, so it starts only when the attempt
   * has ended or is taking long.
   */
  beginAttempt(): void {
    this.#sendProfile()
    if (this.#network.nat === undefined) {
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
      if (this.#network.profile.nat !== this.#sentNat) {
        this.#sendProfile()
      }

      this.#actOnProfiles()
    })
  }

  endAttempt(outcome: 'opened' | 'failed'): void {
    const hasOpened = outcome === 'opened'
    this.#hasFirstAttemptOpened ??= hasOpened
    this.#hasEverOpened ||= hasOpened

    if (!hasOpened) {
      this.turnServer = undefined // The server may be down.
    }

    // The measurement that we have put off can no longer slow the attempt down.
    if (this.#measurementAlarm !== undefined) {
      this.#measureNat()
    }

    this.#actOnProfiles()
  }

  /** Begins the search for the best TURN server, once the connection is known to use TURN. */
  sendTurnScores(): void {
    const hasChoice = this.#servers.turnServers.length >= 2
    if (this.#turnScores !== undefined || !hasChoice) {
      return
    }

    this.#turnScores = Object.fromEntries(
      this.#servers.turnServers.map(({ host, score }) => [host, score]),
    )
    this.#sendProfile()
  }

  receive(profile: Profile): void {
    this.#peerProfile = profile

    if (profile.skip !== undefined) {
      return this.#listener.skip(profile.skip)
    }

    // The peer has begun to choose a TURN server, and needs our scores.
    if (profile.turnScores !== undefined) {
      this.sendTurnScores()
    }

    this.#actOnProfiles()
  }

  /**
   * Skips the attempt and notifies the peer if the attempt is expected to fail. Peers that were
   * connected before always try again.
   */
  skipIfUnlikely(): boolean {
    if (this.#hasEverOpened) {
      return false
    }

    // Either side may skip an attempt that cannot work. The leading side also skips those that
    // rarely work according to the edge's statistics.
    const usesStatistics = this.#listener.isLeader && !this.#triesUnlikelyAttempts
    const rarelyWorking = usesStatistics ? this.#network.rarelyWorking : []
    const reason = skipReason(this.#network.profile, this.#peerProfile, rarelyWorking)
    if (reason === undefined) {
      return false
    }

    void this.#network.measure() // The next attempt must not rely on an old measurement.
    this.#sendProfile(reason)
    this.#listener.skip(reason)

    return true
  }

  /** Takes every step that the two profiles now allow. It is called whenever we learn something. */
  #actOnProfiles(): void {
    const { isLeader, connectionId } = this.#listener
    if (this.#listener.isAttempting()) {
      this.skipIfUnlikely()
    }

    // The outcome of the first attempt goes into the edge's statistics.
    if (isLeader && this.#hasFirstAttemptOpened !== undefined) {
      this.#network.report(this.#peerProfile, connectionId, this.#hasFirstAttemptOpened)
    }

    this.#chooseTurnServer()
  }

  /** The peers first exchange scores, then time the best servers, and then pick the fastest. */
  #chooseTurnServer(): void {
    const peer = this.#peerProfile
    if (this.#turnState === 'unmeasured' && this.#turnScores && peer.turnScores) {
      void this.#timeTurnServers(serversToTime(this.#turnScores, peer.turnScores))
    }

    // With the times of both sides, both pick the same server.
    if (this.#turnState !== 'timing' || !this.#turnMs || !peer.turnMs) {
      return
    }

    this.#turnState = 'chosen'
    this.turnServer = fastestServer(this.#turnMs, peer.turnMs)

    if (this.turnServer !== undefined && this.#listener.isLeader) {
      this.#listener.onTurnChosen()
    }
  }

  async #timeTurnServers(hosts: readonly string[]): Promise<void> {
    this.#turnState = 'timing'

    const servers = this.#servers.turnServers.filter(({ host }) => hosts.includes(host))
    const timings = await Promise.all(
      servers.map(async ({ host, server }) => [host, await this.#network.timeTurn(host, server)]),
    )
    this.#turnMs = Object.fromEntries(timings.filter(([, ms]) => ms !== undefined))

    this.#sendProfile()
    this.#actOnProfiles()
  }

  #sendProfile(skip?: SkipReason): void {
    const ownProfile = this.#network.profile
    const profile = { ...ownProfile, skip, turnScores: this.#turnScores, turnMs: this.#turnMs }

    // A profile that says nothing is normally not sent. But after a change of network, it has to
    // replace the outdated one that the peer has from us.
    const hasContent = ownProfile.site !== undefined || this.#turnScores !== undefined
    if (hasContent || this.#hasSentProfile) {
      this.#listener.signal(encodeProfile(profile))
      this.#hasSentProfile = true
    }

    this.#sentNat = ownProfile.nat
  }
}
