// Tests that a peer cannot exhaust the browser’s connections by sending an endless stream of
// offers.

import { expect, it } from 'vitest'
import { NegotiationMachine } from '../../../../protocol/core/webrtc/negotiation/machine.ts'
import {
  OFFERS_BURST,
  OFFERS_PER_SECOND,
} from '../../../../protocol/core/webrtc/negotiation/timing.ts'

it.each([true, false])(
  'a flood of offers creates only a limited number of connections (polite: %s)',
  (polite) => {
    const machine = new NegotiationMachine({
      canSignal: () => true,
      polite,
      declineReason: () => undefined,
      random: () => 0.5,
    })

    const offer = (connection: number, nowMs: number) =>
      machine
        .receive(
          { kind: 'signal', frame: { kind: 'offer', connection, round: 1, sdp: 'v=0' } },
          nowMs,
        )
        .filter(({ kind }) => kind === 'create' || kind === 'drop')

    const flood = Array.from({ length: 500 }, (_, n) => offer(n + 1, 1_000)).flat()
    expect(flood.filter(({ kind }) => kind === 'create').length).toBe(OFFERS_BURST)
    expect(flood).toContainEqual({ kind: 'drop', reason: 'rate-limited' })
    expect(machine.state).toEqual({ kind: 'attempting' })

    // A refused offer does not block its connection id. A later offer with the same id is accepted.
    const laterMs = 1_000 + 1_000 / OFFERS_PER_SECOND
    expect(offer(500, laterMs)).toContainEqual({ kind: 'create', connection: 500 })
  },
)
