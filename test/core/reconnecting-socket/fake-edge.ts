// A test harness for machines that keep a socket open. It simulates an edge in virtual time, which
// issues passes, opens and closes sockets on request, and answers pings. Subclasses handle all
// other messages.

import type { Machine } from '../../../protocol/core/base/machine-interface.ts'
import type { SocketEffect, SocketInput } from '../../../protocol/core/reconnecting-socket/types.ts'

export const START_MS = 1_700_000_000_000

type CommonInput =
  | SocketInput
  | { readonly kind: 'socketMessage'; readonly socket: number; readonly bytes: Uint8Array }
  | { readonly kind: 'wake' }

type CommonEffect =
  | SocketEffect
  | { readonly kind: 'passRenewed'; readonly pass: string }
  | { readonly kind: 'openSocket'; readonly socket: number; readonly pass: string }

interface SocketMachine<Input, Effect> extends Machine<CommonInput | Input, CommonEffect | Effect> {
  readonly state: string
}

export abstract class SocketScenario<Owner extends SocketMachine<Input, Effect>, Input, Effect> {
  readonly machine: Owner
  nowMs = START_MS
  /** All events so far, as short strings that tests can compare. */
  readonly events: string[] = []
  readonly texts: string[] = []
  /**
   * Messages that the machine sent instead of a ping. The simulated edge echoes them unless the
   * connection is dead.
   */
  protected readonly echoes: Uint8Array[] = []
  readonly opened: number[] = []
  readonly openedAtMs: number[] = []
  closed: number[] = []
  /** Whether passes are given to the machine automatically, or the test has to supply them. */
  passes: 'given' | 'awaited' = 'given'
  passesWanted = 0
  renewAtMs = Number.POSITIVE_INFINITY
  readonly shown: string[] = []

  constructor(machine: Owner) {
    this.machine = machine
  }

  /** Called for each effect, before the common handling. */
  protected abstract onEffect(effect: CommonEffect | Effect): void

  get socket(): number {
    return this.opened.at(-1) ?? 0
  }

  starts(): this {
    return this.dispatch({ kind: 'start' })
  }

  sends(bytes: Uint8Array): this {
    return this.dispatch({ kind: 'socketMessage', socket: this.socket, bytes })
  }

  closes(code = 1006): this {
    return this.dispatch({ kind: 'socketClosed', socket: this.socket, code })
  }

  /** Advances the time. Pings are answered unless the connection is dead. */
  after(ms: number, connection: 'alive' | 'dead' = 'alive'): this {
    const untilMs = this.nowMs + ms
    for (let wakes = 0; ; wakes++) {
      for (const bytes of this.echoes.splice(0)) {
        if (connection === 'alive') {
          this.sends(bytes)
        }
      }

      const { wakeAtMs } = this.machine
      if (wakeAtMs !== undefined && !Number.isFinite(wakeAtMs)) {
        throw new Error(`the machine requested an invalid wake-up time: ${wakeAtMs}`)
      }

      if (wakeAtMs === undefined || wakeAtMs > untilMs) {
        break
      }

      if (wakeAtMs > this.nowMs) {
        wakes = 0
      }

      if (wakes > 4) {
        throw new Error(
          `the machine keeps waking at ${this.nowMs - START_MS} ms, in state ${this.machine.state}`,
        )
      }

      this.nowMs = Math.max(this.nowMs, wakeAtMs)
      const pings = this.texts.length
      this.dispatch({ kind: 'wake' })

      if (connection === 'alive' && this.texts.length > pings) {
        this.dispatch({ kind: 'socketText', socket: this.socket, text: 'pong' })
      }
    }

    this.nowMs = untilMs
    return this
  }

  dispatch(input: CommonInput | Input): this {
    for (const effect of this.machine.receive(input, this.nowMs)) {
      this.onEffect(effect)
      this.#performCommon(effect as CommonEffect)
    }

    return this
  }

  #performCommon(effect: CommonEffect): void {
    switch (effect.kind) {
      case 'obtainPass':
        this.passesWanted++

        if (this.passes === 'given') {
          this.dispatch({
            kind: 'pass',
            pass: `pass ${this.passesWanted}`,
            renewAtMs: this.renewAtMs,
          })
        }

        return

      case 'passRefused':
      case 'passRenewed':
        this.events.push(`${effect.kind} ${effect.pass}`)
        return

      case 'openSocket':
        this.shown.push(effect.pass)
        this.opened.push(effect.socket)
        this.openedAtMs.push(this.nowMs)
        return

      case 'closeSocket':
        this.closed.push(effect.socket)
        return

      case 'sendText':
        this.texts.push(effect.text)
        return

      case 'interrupted':
        this.events.push('interrupted')
    }
  }
}
