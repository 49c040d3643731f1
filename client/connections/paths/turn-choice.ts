// Chooses the TURN server that is fastest for two peers together. Both sides run the same steps:
//
// 1. They exchange their *scores*, which are the edge's ratings of each server for them.
// 2. They time the servers with the best combined scores, and exchange those times.
// 3. They pick the server with the lowest combined time, which is the same on both sides.
//
// The scores and times travel in each side's profile (profile-exchange.ts). The peers choose once.

import {
  fastestServer,
  type PerServer,
  type Profile,
  serversToTime,
} from '../../../protocol/connections/paths/profile.ts'
import { parseTurnServers, type TurnServer } from '../../../protocol/core/edge/bootstrap.ts'
import type { IceServers } from '../../core/internals.ts'
import type { LocalNetwork } from './local-network.ts'

export class TurnChoice {
  /** The fields that we add to our profile. */
  readonly profile: { turnScores?: PerServer; turnMs?: PerServer } = {}
  readonly #servers: IceServers
  readonly #network: LocalNetwork
  readonly #onTimed: () => void
  #step: 'scoring' | 'timing' | 'done' = 'scoring'
  #turnServer: string | undefined

  /** `onTimed` is called when our times have been added to `profile`. */
  constructor(servers: IceServers, network: LocalNetwork, onTimed: () => void) {
    this.#servers = servers
    this.#network = network
    this.#onTimed = onTimed
  }

  /** The host name of the chosen server. While it is undefined, each peer uses its nearest ones. */
  get turnServer(): string | undefined {
    return this.#turnServer
  }

  /** The ICE servers without any other TURN server than the chosen one, if there is one. */
  get iceServers(): RTCIceServer[] | undefined {
    const chosen = this.#turnServers.find(({ host }) => host === this.#turnServer)
    return chosen && [...this.#servers.stun, chosen.server as RTCIceServer]
  }

  get #turnServers(): readonly TurnServer[] {
    return parseTurnServers(this.#servers.credentials?.turnServers)
  }

  forgetServer(): void {
    this.#turnServer = undefined
  }

  /** Adds our scores to `profile`. Returns false if they are there, or if there is no choice. */
  start(): boolean {
    const turnServers = this.#turnServers
    if (this.profile.turnScores !== undefined || turnServers.length < 2) {
      return false
    }

    this.profile.turnScores = Object.fromEntries(
      turnServers.map(({ host, score }) => [host, score]),
    )
    return true
  }

  /** Takes the next step if both sides are ready for it. Returns true if it has chosen a server. */
  advance(peer: Profile): boolean {
    const { turnScores, turnMs } = this.profile

    if (this.#step === 'scoring' && turnScores && peer.turnScores) {
      this.#step = 'timing'
      void this.#timeServers(serversToTime(turnScores, peer.turnScores))
    }

    if (this.#step === 'timing' && turnMs && peer.turnMs) {
      this.#step = 'done'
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

    this.profile.turnMs = Object.fromEntries(timings.filter(([, ms]) => ms !== undefined))
    this.#onTimed()
  }
}
