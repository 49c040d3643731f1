// Decides when a file transfer that makes no progress has failed.
//
// Elapsed time cannot decide that, because a transfer must outlast an outage of any length, and the
// roster cannot either, because a dead connection looks alive for a while. So a stalled transfer
// probes its peer, and the clock stands still while a probe is unanswered. The default timeout
// therefore counts only the time in which the peer could have made progress, and did not.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../../protocol/core/base/timeouts.ts'
import { nowMs, setAlarm } from '../../base/clock.ts'
import type { PeerStream } from '../../streams/stream.ts'

/**
 * How often a stalled transfer looks at its peer. We count ticks instead of reading the clock, so
 * that sleep counts as an outage.
 */
export const TICK_MS = 1_000
const PROBE_EVERY_MS = 5_000

export function stalledError(ms: number): WaypostError {
  return new WaypostError('timeout', `the file transfer made no progress for ${ms} ms`)
}

export function leftError(role: 'sender' | 'receiver'): WaypostError {
  const hint =
    'Send the file again when the peer is back. Between persistent identities, it continues where it stopped.'
  return new WaypostError('peer-unreachable', `the ${role} left before the file was complete`, {
    hint,
  })
}

/**
 * Rewords a reset, which on the stream of a file can only mean that the other side has given up.
 */
export function explainReset(error: unknown, role: 'sender' | 'receiver'): unknown {
  if ((error as WaypostError).code !== 'reset') {
    return error
  }

  const hint = 'It aborted its call, closed the room, or could not read or store the file.'
  return new WaypostError('reset', `the ${role} cancelled the file transfer`, { hint })
}

/**
 * Waits for one step of a transfer. Rejects with `peer-unreachable` when the peer has left for
 * good, and with `timeout` when the transfer stalls. `role` is the peer's. An explicit `timeoutMs`
 * is strict: it also counts outages.
 */
export function patiently<Result>(
  step: Promise<Result>,
  stream: () => PeerStream,
  role: 'sender' | 'receiver',
  timeoutMs: number | undefined,
): Promise<Result> {
  const { promise: failed, reject } = Promise.withResolvers<never>()
  let progressAtMs = nowMs()
  let idleMs = 0
  let isProbing = false
  const probe = async () => {
    isProbing = true

    if (!(await stream().remote.probe())) {
      idleMs = 0
    } else if (idleMs >= DEFAULT_TIMEOUT_MS) {
      reject(stalledError(idleMs))
    }

    isProbing = false
  }

  const dueAtMs = () => progressAtMs + (timeoutMs ?? Number.POSITIVE_INFINITY)
  const schedule = () => setAlarm(Math.min(nowMs() + TICK_MS, dueAtMs()), tick)
  const tick = (): void => {
    const latestMs = stream().progressAtMs(role === 'sender')
    if (latestMs > progressAtMs) {
      ;[progressAtMs, idleMs] = [latestMs, 0]
    }

    if (stream().remote.hasLeft()) {
      return reject(leftError(role))
    }

    if (nowMs() >= dueAtMs()) {
      return reject(stalledError(timeoutMs as number))
    }

    alarm = schedule()

    if (timeoutMs !== undefined || isProbing) {
      return
    }

    idleMs += TICK_MS

    if (idleMs % PROBE_EVERY_MS === 0) {
      void probe()
    }
  }

  let alarm = schedule()
  return Promise.race([step, failed]).finally(() => alarm.cancel())
}
