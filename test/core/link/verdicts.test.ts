// A link acknowledges an application's message only after the receiving host has decided whether to
// deliver it.

import { describe, expect, it } from 'vitest'
import { concat } from '../../../protocol/core/base/bytes.ts'
import { LINK_WINDOW_BYTES } from '../../../protocol/core/link/limits.ts'
import { type LinkInput, LinkMachine, type Ticket } from '../../../protocol/core/link/machine.ts'
import type { Lane } from '../../../protocol/core/wire/frames.ts'

class Pair {
  readonly sender = new LinkMachine(1)
  receiver = new LinkMachine(1, { needsVerdicts: true })
  readonly tickets: Ticket[] = []
  readonly outcomes: string[] = []
  losesAcknowledgements = false
  #nowMs = 1_000

  constructor() {
    for (const machine of [this.sender, this.receiver]) {
      this.dispatch(machine, { kind: 'pathUp', path: 'relay' })
    }
  }

  dispatch(machine: LinkMachine, input: LinkInput): void {
    for (const effect of machine.receive(input, this.#nowMs)) {
      if (effect.kind === 'deliver') {
        this.tickets.push(effect.ticket)
      }

      if (effect.kind === 'settled') {
        this.outcomes.push(`${effect.sendId} ${effect.outcome}`)
      }

      if (effect.kind === 'rejected') {
        this.outcomes.push(`${effect.sendId} ${effect.reason}`)
      }

      if (effect.kind !== 'transmit' || (machine === this.receiver && this.losesAcknowledgements)) {
        continue
      }

      this.dispatch(machine === this.sender ? this.receiver : this.sender, {
        kind: 'frame',
        path: 'relay',
        bytes: concat(effect.frame),
      })
    }
  }

  send(sendId: number, lane: Lane = 'messages', bytes = 1): void {
    this.dispatch(this.sender, {
      kind: 'send',
      sendId,
      lane,
      data: new Uint8Array(bytes),
      deadlineMs: Number.POSITIVE_INFINITY,
    })
  }

  decide(index: number, rejection?: 'invalid'): void {
    this.dispatch(this.receiver, { kind: 'verdict', ticket: this.tickets[index]!, rejection })
  }

  replaceReceiver(): void {
    this.receiver = new LinkMachine(2, {
      needsVerdicts: true,
      resumeAt: this.receiver.readPosition,
    })
    this.dispatch(this.receiver, { kind: 'pathUp', path: 'relay' })
    this.losesAcknowledgements = false
  }

  after(ms: number): void {
    for (const untilMs = this.#nowMs + ms; this.#nowMs < untilMs; this.#nowMs += 100) {
      for (const machine of [this.sender, this.receiver]) {
        this.dispatch(machine, { kind: 'wake' })
      }
    }
  }
}

describe('a link that waits for verdicts', () => {
  it('reports each message’s outcome according to the receiver’s verdict, and never before that verdict', () => {
    const pair = new Pair()
    for (const sendId of [1, 2, 3]) {
      pair.send(sendId)
    }

    pair.decide(1, 'invalid')
    pair.decide(2)
    pair.after(5_000)
    expect(pair.outcomes).toEqual([])
    pair.decide(0)
    pair.after(100)
    expect([pair.outcomes, pair.tickets.length]).toEqual([
      ['1 acknowledged', '2 invalid', '3 acknowledged'],
      3,
    ])
  })

  it('reports more rejections than fit into one acknowledgement', () => {
    const pair = new Pair()
    for (let sendId = 0; sendId < 1_500; sendId++) {
      pair.send(sendId)
    }

    for (let index = 1_499; index >= 0; index--) {
      pair.decide(index, 'invalid')
    }

    pair.after(5_000)
    expect(pair.outcomes.filter((outcome) => outcome.endsWith('invalid'))).toHaveLength(1_500)
  })

  it('still reports the verdicts after acknowledgements were lost, even if the receiver replaces its link', () => {
    const pair = new Pair()
    pair.losesAcknowledgements = true

    for (const sendId of [1, 2]) {
      pair.send(sendId)
    }

    pair.decide(0, 'invalid')
    pair.decide(1)
    pair.replaceReceiver()
    pair.after(5_000)
    expect([pair.outcomes, pair.tickets.length]).toEqual([['1 invalid', '2 acknowledged'], 2])
  })
})

describe('a link that replaces an ended one', () => {
  it.each(['replies', 'streams', 'service'] as const)('repeats nothing on the %s lane', (lane) => {
    const pair = new Pair()
    pair.losesAcknowledgements = true
    pair.send(1, lane)
    pair.decide(0)

    pair.replaceReceiver()
    pair.after(10_000)
    expect([pair.outcomes, pair.tickets.length]).toEqual([['1 acknowledged'], 1])
  })

  it('rejects a message whose start was lost with the old link, without calling it invalid', () => {
    const pair = new Pair()
    pair.losesAcknowledgements = true
    pair.send(1, 'messages', 2 * LINK_WINDOW_BYTES)

    pair.replaceReceiver()
    pair.after(10_000)
    expect([pair.outcomes, pair.tickets.length]).toEqual([['1 not-in-room'], 0])
  })
})
