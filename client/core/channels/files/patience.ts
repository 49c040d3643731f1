// Waits for the steps of a file transfer, and words its errors.
// protocol/core/channels/stall-detector.ts decides when a transfer without progress has failed.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import {
  StallDetector,
  type StallEffect,
  type StallInput,
} from '../../../../protocol/core/channels/stall-detector.ts'
import { MachineRunner } from '../../base/machine-runner.ts'
import type { PeerStream } from '../../streams/stream.ts'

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
export function waitForStep<Result>(
  step: Promise<Result>,
  stream: () => PeerStream,
  role: 'sender' | 'receiver',
  timeoutMs: number | undefined,
): Promise<Result> {
  const { promise: failed, reject } = Promise.withResolvers<never>()

  const perform = (effect: StallEffect): void => {
    switch (effect.kind) {
      case 'inspect':
        return runner.dispatch({
          kind: 'inspected',
          progressAtMs: stream().progressAtMs(role === 'sender'),
          hasPeerLeft: stream().remote.hasLeft(),
        })

      case 'probe':
        void stream()
          .remote.probe()
          .then((isAnswered) => runner.dispatch({ kind: 'probed', isAnswered }))
        return

      case 'peerLeft':
        return reject(leftError(role))

      case 'stalled':
        return reject(stalledError(effect.forMs))
    }
  }

  const runner = new MachineRunner<StallInput, StallEffect>(new StallDetector(timeoutMs), perform)
  runner.dispatch({ kind: 'start' })

  return Promise.race([step, failed]).finally(() => runner.stop())
}
