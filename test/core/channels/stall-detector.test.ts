// Tests when a file transfer without progress fails, and that it outlasts an outage.

import { expect, it } from 'vitest'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import { HOUR_MS } from '../../../protocol/core/base/units.ts'
import { StallDetector } from '../../../protocol/core/channels/stall-detector.ts'

interface Scenario {
  readonly timeoutMs?: number
  readonly progressUntilMs?: number
  /** Probes fail until this time. */
  readonly outageUntilMs?: number
  readonly leavesAtMs?: number
}

/** Returns how and when the transfer fails. */
function run({
  timeoutMs,
  progressUntilMs = 0,
  outageUntilMs = 0,
  leavesAtMs = Infinity,
}: Scenario) {
  const detector = new StallDetector(timeoutMs)
  detector.receive({ kind: 'start' }, 0)

  for (let nowMs = 0; nowMs < 2 * HOUR_MS;) {
    nowMs = detector.wakeAtMs as number
    detector.receive({ kind: 'wake' }, nowMs)

    const state = {
      progressAtMs: Math.min(nowMs, progressUntilMs),
      hasPeerLeft: nowMs >= leavesAtMs,
    }
    let [effect] = detector.receive({ kind: 'inspected', ...state }, nowMs)
    if (effect?.kind === 'probe') {
      effect = detector.receive({ kind: 'probed', isAnswered: nowMs > outageUntilMs }, nowMs)[0]
    }

    if (effect !== undefined) {
      return { kind: effect.kind, atMs: nowMs }
    }
  }

  return undefined
}

it('fails when a peer answers probes but makes no progress', () => {
  expect(run({})).toEqual({ kind: 'stalled', atMs: DEFAULT_TIMEOUT_MS })
})

it('never fails while there is progress', () => {
  expect(run({ progressUntilMs: Infinity })).toBeUndefined()
})

it('does not count an outage towards the default timeout', () => {
  const atMs = HOUR_MS + DEFAULT_TIMEOUT_MS
  expect(run({ outageUntilMs: HOUR_MS })).toEqual({ kind: 'stalled', atMs })
})

it('counts an outage towards an explicit timeout, from the last progress', () => {
  const scenario = { timeoutMs: 2_500, progressUntilMs: 4_000, outageUntilMs: HOUR_MS }
  expect(run(scenario)).toEqual({ kind: 'stalled', atMs: 6_500 })
})

it('fails as soon as the peer has left', () => {
  expect(run({ outageUntilMs: HOUR_MS, leavesAtMs: 9_000 })).toEqual({
    kind: 'peerLeft',
    atMs: 9_000,
  })
})
