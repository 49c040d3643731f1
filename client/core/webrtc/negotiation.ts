// Makes direct paths to one tab of a peer: runs the negotiation machine and the browser's connections.

import type { DropReason } from '../../../protocol/core/drops.ts'
import { PathHealth } from '../../../protocol/core/link/path-health.ts'
import { NegotiationMachine } from '../../../protocol/core/negotiation/machine.ts'
import type {
  NegotiationConfig,
  NegotiationEffect,
  NegotiationInput,
} from '../../../protocol/core/negotiation/types.ts'
import { encode, tryDecode } from '../../../protocol/core/wire/codec.ts'
import type { SecureLink } from '../link/secure-link.ts'
import { MachineRunner, nowMs } from '../machine-runner.ts'
import type { DirectStatus } from '../types.ts'
import type { IceServers } from './ice-servers.ts'
import { WebRtcPath } from './webrtc-path.ts'

export interface NegotiationLink {
  /** Takes the direct path while it is open, and what comes on it. */
  readonly secure: Pick<SecureLink, 'addPath' | 'removePath' | 'receive'>
  /** Sends a signal to the tab, through a room. */
  signal(payload: Uint8Array): void
  dropped(reason: DropReason): void
}

export class Negotiation {
  /** The link asks it whether the connection can be trusted with messages. */
  readonly health = new PathHealth()
  readonly #link: NegotiationLink
  readonly #config: NegotiationConfig
  readonly #servers: IceServers
  readonly #machine: NegotiationMachine
  readonly #runner: MachineRunner<NegotiationInput, NegotiationEffect>
  #path: WebRtcPath | undefined

  constructor(link: NegotiationLink, config: Omit<NegotiationConfig, 'random'>, servers: IceServers) {
    this.#link = link
    this.#servers = servers
    this.#config = { ...config, random: Math.random }
    this.#machine = new NegotiationMachine(this.#config)
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
  }

  /** True if no connection exists, is being made, or has failed. */
  get isIdle(): boolean {
    return this.#machine.state.kind === 'idle'
  }

  get status(): DirectStatus {
    const { state } = this.#machine
    if (state.kind === 'failed')
      return { state: 'failed', reason: state.reason, retryInMs: Math.max(0, state.retryAtMs - nowMs()) }
    if (state.kind === 'declined') return { state: 'declined', reason: state.reason }
    const off = state.kind === 'idle' ? this.#config.declineReason() : undefined
    return off === undefined ? { state: state.kind } : { state: 'off', reason: off }
  }

  /** True if a connection exists or is being made. */
  get isConnecting(): boolean {
    return this.#path !== undefined
  }

  signalled(payload: Uint8Array): void {
    const frame = tryDecode(payload)
    switch (frame?.kind) {
      case 'offer':
      case 'answer':
      case 'candidates':
      case 'decline':
        return this.give({ kind: 'signal', frame })
      default:
        return this.#link.dropped(frame === undefined ? 'malformed' : 'unexpected')
    }
  }

  give(input: NegotiationInput): void {
    this.#runner.give(input)
  }

  close(): void {
    this.#runner.give({ kind: 'close' })
    this.#runner.stop()
  }

  #perform(effect: NegotiationEffect): void {
    const path = this.#path
    switch (effect.kind) {
      case 'create':
        return this.#create(effect.connection)
      case 'makeOffer':
        return path?.makeOffer(effect.round, effect.restart)
      case 'acceptOffer':
        return path?.acceptOffer(effect.round, effect.sdp)
      case 'acceptAnswer':
        return path?.acceptAnswer(effect.sdp)
      case 'addCandidates':
        return path?.addCandidates(effect.candidates)
      case 'destroy':
        path?.close()
        this.#path = undefined
        return
      case 'signal':
        return this.#link.signal(encode(effect.frame))
      case 'opened':
        return path?.readFingerprints() ? this.#link.secure.addPath(path) : path?.giveUp()
      case 'lost':
        return path && this.#link.secure.removePath(path)
      case 'failed':
        return // `status()` shows it. The machine tries again later.
      case 'drop':
        return this.#link.dropped(effect.reason)
    }
  }

  #create(connection: number): void {
    try {
      this.#path = new WebRtcPath(connection, this.#servers, {
        input: (input) => this.#runner.give(input),
        received: (path, channel, bytes) => this.#link.secure.receive(path, channel, bytes),
      })
    } catch {
      // The browser refuses: too many connections in one page, or an ICE server that it does not like.
      this.#runner.give({ kind: 'broken', connection })
    }
  }
}
