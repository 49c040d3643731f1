// Connects two negotiation machines to each other, and gives each a simplified browser. The
// browser creates descriptions, and accepts them only in the right state. It connects when both
// ends have accepted each other’s description and the network allows it.

import { NegotiationMachine } from '../../../../protocol/core/webrtc/negotiation/machine.ts'
import type {
  NegotiationEffect,
  NegotiationInput,
} from '../../../../protocol/core/webrtc/negotiation/types.ts'
import type { DeclineReason } from '../../../../protocol/core/wire/frame-registry.ts'
import type { SignalFrame } from '../../../../protocol/core/wire/frames.ts'
import { World } from '../../../sim/simulator.ts'

/** One RTCPeerConnection. */
interface Browser {
  readonly id: number
  /** The local offer that has not been answered yet. */
  pending: string | undefined
  /**
   * The two descriptions of the last offer/answer exchange. Both ends have the same value if they
   * completed the same exchange.
   */
  agreed: string | undefined
  candidates: number
  connected: string | undefined
  opened: boolean
  isClosed: boolean
  busyUntilMs: number
}

export class Party {
  readonly machine: NegotiationMachine
  readonly name: string
  browser: Browser | undefined
  declineReason: DeclineReason | undefined
  readonly outcomes: string[] = []
  readonly inputs: NegotiationInput[] = []
  readonly signals: SignalFrame[] = []
  createdAtMs = 0

  constructor(name: string, polite: boolean, random: () => number) {
    this.name = name
    this.machine = new NegotiationMachine({
      canSignal: () => true,
      polite,
      random,
      declineReason: () => this.declineReason,
    })
  }
}

export class Pair {
  readonly polite: Party
  readonly other: Party
  network = true
  loss = 0
  repeat = 0
  delayMs = 20
  jitterMs = 0
  readonly #random: () => number
  readonly #clock = new World(0)
  #descriptions = 0

  constructor(random: () => number = () => 0.5) {
    this.#random = random
    this.polite = new Party('polite', true, random)
    this.other = new Party('other', false, random)
  }

  get nowMs(): number {
    return this.#clock.nowMs
  }

  get parties(): readonly [Party, Party] {
    return [this.polite, this.other]
  }

  get bothOpen(): boolean {
    const [a, b] = this.parties
    const open = a.machine.state.kind === 'open' && b.machine.state.kind === 'open'
    return open && a.browser?.id === b.browser?.id && a.browser?.connected !== undefined
  }

  connects(party: Party): void {
    this.dispatch(party, { kind: 'connect' })
  }

  /**
   * Changes the party's addresses, which cuts the connection until the next offer/answer exchange.
   */
  changesNetwork(party: Party, notices = true): void {
    this.#cut()
    if (notices) {
      this.dispatch(party, { kind: 'networkChanged' })
    }
  }

  /** Cuts the connection. From then on ICE finds no path. */
  breaks(): void {
    this.network = false
    this.#cut()
  }

  after(ms: number): void {
    const untilMs = this.nowMs + ms
    for (let steps = 0; ; ) {
      const beforeMs = this.nowMs
      const wakeAtMs = Math.min(
        ...this.parties.map(({ machine }) => machine.wakeAtMs ?? Number.POSITIVE_INFINITY),
      )
      if (!this.#clock.step(Math.min(untilMs, Math.max(beforeMs, wakeAtMs)))) {
        if (wakeAtMs > untilMs) {
          return
        }

        this.#wake()
      }

      steps = this.nowMs > beforeMs ? 0 : steps + 1

      if (steps > 100) {
        throw new Error('the machines loop without time passing')
      }
    }
  }

  dispatch(party: Party, input: NegotiationInput): void {
    party.inputs.push(input)

    if (party.inputs.length > 1) {
      return
    }

    for (let next = party.inputs[0]; next !== undefined; next = party.inputs[0]) {
      for (const effect of party.machine.receive(next, this.nowMs)) {
        this.#perform(party, effect)
      }

      party.inputs.shift()
    }
  }

  #wake(): void {
    for (const party of this.parties) {
      const { wakeAtMs } = party.machine
      if (wakeAtMs === undefined || wakeAtMs > this.nowMs) {
        continue
      }

      this.dispatch(party, { kind: 'wake' })

      const after = party.machine.wakeAtMs
      if (after !== undefined && after <= this.nowMs) {
        throw new Error('a wake did not change the deadline')
      }
    }
  }

  #perform(party: Party, effect: NegotiationEffect): void {
    switch (effect.kind) {
      case 'create':
        party.createdAtMs = this.nowMs
        party.browser = {
          id: effect.connection,
          pending: undefined,
          agreed: undefined,
          candidates: 0,
          connected: undefined,
          opened: false,
          isClosed: false,
          busyUntilMs: 0,
        }
        return

      case 'makeOffer':
        return this.#queueBrowserStep(party, (browser) => {
          const sdp = `${party.name} ${++this.#descriptions}`
          browser.pending = sdp
          browser.candidates = 0
          this.#reportDescription(party, 'offer', effect.round, sdp)
        })

      case 'acceptOffer':
        return this.#queueBrowserStep(party, (browser) => {
          browser.pending = undefined // any pending offer is rolled back
          browser.candidates = 0
          const sdp = `${party.name} ${++this.#descriptions} to ${effect.sdp}`
          browser.agreed = `${effect.sdp} | ${sdp}`
          this.#reportDescription(party, 'answer', effect.round, sdp)
        })

      case 'acceptAnswer':
        return this.#queueBrowserStep(party, (browser) => {
          if (browser.pending === undefined || !effect.sdp.endsWith(` to ${browser.pending}`)) {
            return this.dispatch(party, { kind: 'platformFailed', connection: browser.id })
          }

          browser.agreed = `${browser.pending} | ${effect.sdp}`
          browser.pending = undefined
        })

      case 'addCandidates':
        return this.#queueBrowserStep(party, (browser) => {
          if (browser.agreed !== undefined) {
            browser.candidates += effect.candidates.length
          }
        })

      case 'destroy':
        return this.#destroy(party)

      case 'signal':
        return this.#relaySignal(party, effect.frame)

      case 'opened':
        party.outcomes.push(effect.kind)
        return

      case 'failed':
        party.outcomes.push(`failed ${effect.reason}`)
        return

      case 'drop':
        party.outcomes.push(`drop ${effect.reason}`)
        return
    }
  }

  /** Browser calls take a few milliseconds, and run one after another. */
  #queueBrowserStep(party: Party, step: (browser: Browser) => void): void {
    const { browser } = party
    if (browser === undefined) {
      throw new Error('the machine emitted an effect while it had no connection')
    }

    browser.busyUntilMs = Math.max(browser.busyUntilMs, this.nowMs) + 1 + this.#random() * 5
    this.#clock.at(browser.busyUntilMs, () => {
      if (browser.isClosed) {
        return
      }

      step(browser)
      this.#updateIce()
    })
  }

  #reportDescription(party: Party, type: 'offer' | 'answer', round: number, sdp: string): void {
    const connection = party.browser?.id ?? 0
    this.dispatch(party, { kind: 'localDescription', connection, type, round, sdp })

    for (const delayMs of [1, 30]) {
      this.#clock.after(delayMs, () => {
        this.dispatch(party, {
          kind: 'candidate',
          connection,
          candidate: `${party.name} ${delayMs}`,
        })
      })
    }
  }

  /** Connects the two browsers once they agree on the descriptions and both have candidates. */
  #updateIce(): void {
    const [a, b] = this.parties.map(({ browser }) => browser)
    if (
      !this.network ||
      a === undefined ||
      b === undefined ||
      a.id !== b.id ||
      a.isClosed ||
      b.isClosed
    ) {
      return
    }

    if (
      a.agreed === undefined ||
      a.agreed !== b.agreed ||
      a.candidates === 0 ||
      b.candidates === 0
    ) {
      return
    }

    const { agreed } = a
    if (a.connected === agreed) {
      return
    }

    this.#clock.after(100, () => {
      if (!this.network || a.isClosed || b.isClosed || a.agreed !== agreed || b.agreed !== agreed) {
        return
      }

      for (const party of this.parties) {
        this.#connect(party, agreed)
      }
    })
  }

  #connect(party: Party, agreed: string): void {
    const { browser } = party
    if (browser === undefined || browser.connected === agreed) {
      return
    }

    browser.connected = agreed
    const connection = browser.id
    this.dispatch(party, { kind: 'iceState', connection, state: 'connected' })

    if (!browser.opened) {
      this.dispatch(party, { kind: 'channelsOpen', connection })
    } else {
      this.dispatch(party, { kind: 'responsive' })
    }

    browser.opened = true
  }

  #cut(): void {
    for (const party of this.parties) {
      const { browser } = party
      if (browser?.connected === undefined) {
        continue
      }

      browser.connected = undefined
      const agreed = browser.agreed

      // Candidates with the old addresses do not help.
      browser.candidates = 0
      this.dispatch(party, { kind: 'silent' })

      for (const [ms, state] of [
        [5_000, 'disconnected'],
        [15_000, 'failed'],
      ] as const) {
        this.#clock.after(ms, () => {
          if (browser.isClosed || browser.connected !== undefined || browser.agreed !== agreed) {
            return
          }

          this.dispatch(party, { kind: 'iceState', connection: browser.id, state })
        })
      }
    }
  }

  #destroy(party: Party): void {
    const { browser } = party
    if (browser === undefined) {
      return
    }

    browser.isClosed = true
    party.browser = undefined

    const peer = this.parties.find((other) => other !== party)
    const theirs = peer?.browser
    if (peer === undefined || theirs?.id !== browser.id || theirs.connected === undefined) {
      return
    }

    theirs.connected = undefined
    this.#clock.after(this.delayMs, () => {
      if (!theirs.isClosed) {
        this.dispatch(peer, { kind: 'channelsClosed', connection: theirs.id })
      }
    })
  }

  #relaySignal(from: Party, frame: SignalFrame): void {
    from.signals.push(frame)

    const to = from === this.polite ? this.other : this.polite
    for (const chance of [1, this.repeat]) {
      if (this.#random() >= chance || this.#random() < this.loss) {
        continue
      }

      this.#clock.after(this.delayMs + this.#random() * this.jitterMs, () => {
        this.dispatch(to, { kind: 'signal', frame })
      })
    }
  }
}
