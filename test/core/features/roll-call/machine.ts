// Asks the members once per round, until all have answered or the rounds have run out.

import type { Machine } from '../../../../protocol/core/base/machine-interface.ts'
import type { PeerId } from '../../../../protocol/core/identity/peer-id.ts'

const ROUND_MS = 1_000
const ROUNDS_MAX = 3

type Member = { readonly id: PeerId; readonly connectionId: string }

export type Input = { kind: 'wake' } | { kind: 'answered'; connectionId: string }
export type Effect = { kind: 'ask'; member: Member } | { kind: 'done'; absent: Member[] }

export class RollCallMachine implements Machine<Input, Effect> {
  wakeAtMs: number | undefined
  #absent: Member[]
  #rounds = 0

  constructor(members: readonly Member[]) {
    this.#absent = [...members]
  }

  receive(input: Input, nowMs: number): Effect[] {
    if (input.kind === 'answered') {
      this.#absent = this.#absent.filter((member) => member.connectionId !== input.connectionId)
      return this.#absent.length === 0 ? this.#finish() : []
    }

    if (this.#absent.length === 0 || this.#rounds === ROUNDS_MAX) {
      return this.#finish()
    }

    this.#rounds += 1
    this.wakeAtMs = nowMs + ROUND_MS
    return this.#absent.map((member) => ({ kind: 'ask', member }))
  }

  #finish(): Effect[] {
    this.wakeAtMs = undefined
    return [{ kind: 'done', absent: this.#absent }]
  }
}
