// Opens and closes the extra connections of one link, when its streams machine says so
// (protocol/core/streams/extra-connections.ts). Each has a negotiation machine like that of the
// main connection (webrtc/negotiation.ts), and its number in front of its signals.

import { concat } from '../../../protocol/core/base/formats/bytes.ts'
import type { ConnectionEvent } from '../../../protocol/core/streams/host-interface.ts'
import { EXTRA_CONNECTIONS } from '../../../protocol/core/streams/limits.ts'
import {
  type NegotiationEffect,
  type NegotiationInput,
  NegotiationMachine,
} from '../../../protocol/core/webrtc/negotiation/machine.ts'
import { stunUrls } from '../../../protocol/core/webrtc/paths/nat.ts'
import { SERVICE_EXTRA_SIGNAL } from '../../../protocol/core/wire/frame-registry.ts'
import {
  encodeSignal,
  type SignalFrame,
  tryDecodeSignal,
} from '../../../protocol/core/wire/signal-frames.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import type { PeerLink } from '../link/peer-link.ts'
import type { DirectCarrier, DirectPath, DirectPathHost } from '../webrtc/direct-path.ts'
import type { Negotiation } from '../webrtc/negotiation.ts'

interface Owner {
  /** True if the link's streams may have another connection now. */
  wantsMore(): boolean
  onEvent(connection: number, event: ConnectionEvent): void
}

export class ExtraConnections {
  readonly #link: PeerLink
  readonly #owner: Owner
  readonly #extras = new Map<number, ExtraConnection>()

  constructor(link: PeerLink, owner: Owner) {
    this.#link = link
    this.#owner = owner
  }

  /** How many are open or are being opened. */
  get count(): number {
    return [...this.#extras.values()].filter(({ path }) => path !== undefined).length
  }

  connect(number: number): void {
    const extra = this.#ensure(number)
    extra?.dispatch({ kind: 'connect' })

    if (extra?.path === undefined) {
      this.#owner.onEvent(number, 'closed')
    }
  }

  disconnect(number: number): void {
    this.#extras.get(number)?.dispatch({ kind: 'disconnect' })
  }

  receiveSignal(bytes: Uint8Array): void {
    const [number = 0] = bytes
    const signal = tryDecodeSignal(bytes.subarray(1))

    if (signal === undefined || signal.kind === 'profile' || !EXTRA_CONNECTIONS.includes(number)) {
      this.#link.dropped('malformed')
    } else {
      this.#ensure(number)?.dispatch(signal)
    }
  }

  close(): void {
    for (const number of EXTRA_CONNECTIONS) {
      this.disconnect(number)
    }
  }

  #ensure(number: number): ExtraConnection | undefined {
    const main = this.#link.negotiation
    if (main !== undefined && !this.#extras.has(number)) {
      this.#extras.set(number, new ExtraConnection(number, this.#link, main, this.#owner))
    }

    return this.#extras.get(number)
  }
}

/** One connection after another that has this number. */
class ExtraConnection {
  path: DirectPath | undefined

  readonly #number: number
  readonly #link: PeerLink
  readonly #main: Negotiation
  readonly #owner: Owner
  readonly #machine: NegotiationMachine
  readonly #runner: MachineRunner<NegotiationInput, NegotiationEffect>
  /** Counts the connections that have been closed, so that we can ignore what they report. */
  #generation = 0

  readonly #carrier: DirectCarrier = {
    via: 'direct',
    send: (frame, channel) => this.path?.send(channel, frame),
  }

  constructor(number: number, link: PeerLink, main: Negotiation, owner: Owner) {
    this.#number = number
    this.#link = link
    this.#main = main
    this.#owner = owner

    // If the main connection needs TURN, there is no way without it.
    const isPossible = () => main.state === 'open' && !main.usesTurn
    this.#machine = new NegotiationMachine({
      isPolite: main.isPolite,
      declineReason: () => (isPossible() && owner.wantsMore() ? undefined : 'too-many'),
      accepts: (offer) => main.shared.connector.accepts(offer),
      canSignal: () => true, // The main connection can carry the signals.
      random: Math.random,
    })
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
  }

  dispatch(input: NegotiationInput): void {
    this.#runner.dispatch(input)
  }

  #perform(effect: NegotiationEffect): void {
    switch (effect.kind) {
      case 'create':
        return this.#create(effect.connection, effect.offer)

      case 'answer':
        return this.path?.acceptAnswer(effect.sdp)

      case 'candidate':
        return this.path?.addCandidate(effect.candidate)

      case 'decline':
        return this.#sendSignal(effect)

      case 'opened':
        this.#link.extraCarriers.set(this.#number, this.#carrier)
        return this.#owner.onEvent(this.#number, 'opened')

      case 'destroy':
        return this.#destroy()

      case 'drop':
        return this.#link.dropped(effect.reason)
    }
  }

  #create(connection: number, offer: string | undefined): void {
    const { connector, servers, onFailure } = this.#main.shared
    const kind = offer === undefined ? 'offer' : 'answer'

    const generation = this.#generation
    const whileCurrent =
      <Value>(handle: (value: Value) => void) =>
      (value: Value) =>
        generation === this.#generation ? handle(value) : undefined

    const host: DirectPathHost = {
      endpoint: this.#link,
      getIceServers: async () => stunUrls(servers.forLinks).map((urls) => ({ urls })),
      sendDescription: whileCurrent((sdp) => this.#sendSignal({ kind, connection, sdp })),
      sendCandidate: whileCurrent((candidate) =>
        this.#sendSignal({ kind: 'candidate', connection, candidate }),
      ),
      onMessage: whileCurrent((frame) => {
        this.#link.receive(this.#carrier, frame)
        this.#owner.onEvent(this.#number, 'used')
      }),
      report: whileCurrent((event) => {
        if (event !== 'unstable') {
          this.dispatch({ kind: event === 'turn' ? 'disconnect' : event })
        }
      }),
      onFailure: whileCurrent(onFailure),
    }

    try {
      this.path = connector.create(host, offer)
    } catch (error) {
      onFailure(error) // A browser refuses if the page has too many connections.
      this.dispatch({ kind: 'unsupported' })
    }
  }

  #destroy(): void {
    this.#generation++
    this.path?.close()
    this.path = undefined

    // An attempt that gives way to the peer's own offer has not failed.
    const wasOpen = this.#link.extraCarriers.delete(this.#number)
    const isReplaced = this.#machine.state.kind === 'attempting'

    if (!isReplaced) {
      this.dispatch({ kind: 'disconnect' }) // Only the streams machine decides to try again.
    }

    if (wasOpen || !isReplaced) {
      this.#owner.onEvent(this.#number, 'closed')
    }
  }

  #sendSignal(signal: SignalFrame): void {
    const numbered = concat([Uint8Array.of(this.#number), encodeSignal(signal)])
    this.#link.sendSignal(numbered, SERVICE_EXTRA_SIGNAL)
  }
}
