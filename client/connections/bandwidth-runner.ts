// Runs the bandwidth machine (protocol/connections/bandwidth) for one client. Whoever wants to send
// asks the machine for bytes, and the machine answers each request with one *grant*, at once or
// later. A ticket number pairs the two, and this class turns that into a callback.

import type { Bandwidth } from '../../protocol/connections/bandwidth/machine.ts'
import type { BandwidthEffect, BandwidthInput } from '../../protocol/connections/bandwidth/types.ts'
import { MachineRunner } from '../core/index.ts'

type WithoutTicket<Input> = Input extends { ticket: number } ? Omit<Input, 'ticket'> : never

/** A request to send a whole message, a fragment of one, or the data of a stream. */
export type BandwidthRequest = WithoutTicket<BandwidthInput>

/** The effects that are frames for a peer. */
export type FrameEffect = Exclude<BandwidthEffect, { kind: 'grant' | 'refuse' }>

export class BandwidthRunner {
  readonly #runner: MachineRunner<BandwidthInput, BandwidthEffect>
  /** The callback of each request that has not been granted yet, by ticket. */
  readonly #waiting = new Map<number, (grantedBytes: number) => void>()
  #lastTicket = 0

  constructor(machine: Bandwidth, sendFrame: (effect: FrameEffect) => void) {
    this.#runner = new MachineRunner(machine, (effect) => {
      if (effect.kind === 'grant') {
        this.#grant(effect.ticket, effect.bytes)
      } else if (effect.kind === 'refuse') {
        this.#grant(effect.ticket, 0)
      } else {
        sendFrame(effect)
      }
    })
  }

  /** Calls `onGrant` once, possibly before returning. A refusal is a grant of no bytes. */
  request(request: BandwidthRequest, onGrant: (grantedBytes: number) => void): void {
    const ticket = ++this.#lastTicket
    this.#waiting.set(ticket, onGrant)
    this.#runner.dispatch({ ...request, ticket })
  }

  dispatch(input: BandwidthInput): void {
    this.#runner.dispatch(input)
  }

  /** Stops the machine, and refuses the waiting requests. */
  close(): void {
    this.#runner.stop()

    for (const ticket of this.#waiting.keys()) {
      this.#grant(ticket, 0)
    }
  }

  #grant(ticket: number, bytes: number): void {
    const onGrant = this.#waiting.get(ticket)
    this.#waiting.delete(ticket)
    onGrant?.(bytes)
  }
}
